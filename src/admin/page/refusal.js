// One refusal at an address of its own, to be sent to a colleague.

import { el, link } from "./dom.js";
import { cards } from "./refusals.js";
import { silentReplicas } from "./stale.js";

export const title = (id) => `Refusal ${id}`;
export const trail = () => el("p", { class: "trail" }, link("refusals", {}, "All refusals"));
export const asks = (id) => ({ response: `refusals?id=${encodeURIComponent(id)}` });

/** The refusals last shown. They stay on display if their replica stops or evicts them. */
let shown = [];

export function body({ response }, { name }) {
  shown = response.refusals.length ? response.refusals : shown.filter(({ id }) => id === name);
  if (shown.length) return cards(shown, name);
  const silent = silentReplicas(response).map(({ instance }) => instance);
  const reason = silent.length
    ? `This refusal may be on a replica that is not responding: ${silent.join(", ")}. The other replicas do not have it.`
    : "This refusal is not stored. Each replica keeps its last 1,000 refusals, until it restarts.";
  return el("p", { class: "empty" }, `${reason} Search the log for id=${name}.`);
}

// The replicas that are shown together (`admin.peers`), and which of them did not answer.

import { alertLink, el, prose, table } from "./dom.js";
import { ago, number, size } from "./words.js";

export const label = "Replicas";
export const title = () => "Replicas";
export const asks = () => ({ status: "status" });

/** More than this one is asked. */
export const areThere = (state) => (state.status?.replicas?.length ?? 0) > 1;
/** Whether rows say whose they are. */
let areMany = false;
/** Whether a replica's data is missing. */
let isIncomplete = false;
export const tellWhose = (state) => {
  areMany = areThere(state);
  isIncomplete = state.status?.replicas?.some((replica) => replica.error) ?? false;
};

/**
 * Says that a list is empty, which holds only for the replicas that answer.
 * @param {unknown} words
 * @returns {Element}
 */
export const none = (words) => el("p", { class: "empty" }, words, isIncomplete ? " That is unknown for the replicas that are not responding." : null);

/** Which replicas a row comes from; nothing where there is only one. */
export function whose(row) {
  if (!areMany) return null;
  const names = row.replicas ?? (row.replica ? [row.replica] : []);
  return names.length ? el("span", { class: "quiet block" }, names.length === 1 ? "replica " : "replicas ", names.map((name, i) => [i ? ", " : "", el("bdi", {}, name)])) : null;
}

/** What of the other replicas needs attention: class, what it is, words. */
export function troubles({ status }) {
  const [own, ...others] = status.replicas ?? [];
  const found = [];
  for (const replica of others) {
    const name = el("bdi", {}, replica.instance);
    if (replica.error) {
      const where = replica.address === replica.instance ? "" : ` (${replica.address})`;
      found.push(["over", el("strong", {}, "Replica ", name, `${where} is not responding: `), prose(replica.error), ". The page shows data from the other replicas only. ", prose(replica.advice ?? "")]);
      continue;
    }
    if (own && replica.mode && replica.mode !== own.mode) found.push(["near", el("strong", {}, "Replicas differ: "), name, ` is in ${replica.mode} mode, but this replica is in ${own.mode} mode. Give them the same configuration.`]);
    if (own && replica.version && replica.version !== own.version) found.push(["near", el("strong", {}, "Replicas differ: "), name, ` runs ${replica.version}, but this replica runs ${own.version}. Complete the upgrade.`]);
  }
  return found;
}

export function body({ status: { replicas } }) {
  if (replicas.length < 2) {
    return el("p", { class: "empty" }, "No other replicas are known. List them in admin.peers to see combined data from all replicas.");
  }
  const rows = replicas.map((replica) => ({
    key: `${replica.instance} ${replica.address}`,
    cells: [
      [el("bdi", { class: "name" }, replica.instance), el("span", { class: "quiet block" }, replica.address ?? "this replica")],
      state(replica),
      ...(replica.version
        ? [`${replica.mode}, ${replica.version}`, number(replica.connections), `${size(replica.held_bytes)} of ${size(replica.memory_budget_bytes)}`,
          replica.control_plane.limits_age_seconds === null ? "never" : ago(replica.control_plane.limits_age_seconds)]
        : ["", "", "", ""]),
    ],
  }));
  return table("Replicas", ["Replica", { label: "Status", kind: "third" }, "Mode and version", { label: "Client connections", kind: "num" }, { label: "Memory in use", kind: "num" }, { label: "Limits refreshed", kind: "num" }], rows, { isDense: true });
}

function state(replica) {
  const alerts = alertLink({ class: "block" }, "View the alerts");
  if (replica.error) {
    return [el("span", { class: "overtext" }, prose(`not responding: ${replica.error}`)), el("span", { class: "block" }, prose(replica.advice ?? "")), alerts];
  }
  if (replica.health === "not_ready") return [el("span", { class: "overtext" }, prose(`not ready: ${replica.why_not_ready.join("; ")}`)), alerts];
  if (replica.health === "unknown" || !replica.problems) return el("span", { class: "quiet" }, "serves clients; its own page lists its problems");
  const failing = replica.failures.filter((failure) => failure.is_failing).map((failure) => ({ is_urgent: true, title: failure.title }));
  const titles = new Map([...failing, ...replica.problems].map(({ title, is_urgent: isUrgent }) => [title, isUrgent ? "overtext" : "neartext"]));
  if (!titles.size) return el("span", { class: "good" }, "ready");
  return [...[...titles].map(([title, kind]) => el("span", { class: `${kind} block` }, title)), alerts];
}

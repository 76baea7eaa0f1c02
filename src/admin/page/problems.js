// The problems that the replicas report about themselves. The server words them, with their next steps.

import { el, prose } from "./dom.js";
import { whose } from "./replicas.js";
import { clock } from "./words.js";

/**
 * A row of `problems` in `/api/v1/status`.
 * @typedef {object} Problem
 * @property {boolean} is_urgent
 * @property {string} title
 * @property {string} text
 * @property {string} advice
 * @property {string | null} at
 * @property {string | null} excerpt
 * @property {string[]} items
 */

/**
 * Returns an alert for each problem. Replicas that have the same one share it.
 * @param {{ instance: string, problems?: Problem[] | null }[]} replicas
 * @returns {Element[]}
 */
export function problemAlerts(replicas) {
  const all = replicas.flatMap(({ instance, problems }) => (problems ?? []).map((problem) => ({ ...problem, instance })));
  return [...Map.groupBy(all, ({ title, text, excerpt }) => `${title} ${text} ${excerpt}`).values()].map((same) => {
    const [{ is_urgent: isUrgent, title, text, advice, at, excerpt, items }] = same;
    return el("li", { class: isUrgent ? "over" : "near", "data-key": title },
      el("strong", {}, title, at ? ` at ${clock(at)}` : "", ": "), prose(`${text.replace(/\.$/, "")}. ${advice}`),
      excerpt ? el("pre", {}, prose(excerpt)) : null,
      items.length ? el("ul", { class: "fixes" }, items.map((item) => el("li", {}, prose(item)))) : null,
      whose({ replicas: same.map(({ instance }) => instance) }));
  });
}

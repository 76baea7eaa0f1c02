// The parts that have failed, and the batches that failed with them. The server decides what is
// failing, and words it.

import { clientLink } from "./clients.js";
import { el, link, prose, table, topicLink } from "./dom.js";
import { seenNow } from "./recent.js";
import { whose } from "./replicas.js";
import { ago, clock, count, errorText, number, sentence } from "./words.js";

/**
 * A row of `failures` in `/api/v1/status`, with its replica.
 * @typedef {object} Failure
 * @property {string} kind
 * @property {string} name
 * @property {string} title
 * @property {string} cause
 * @property {string} advice
 * @property {boolean} is_failing
 * @property {boolean} is_untried
 * @property {number | null} error_code
 * @property {string | null} operation
 * @property {string | null} topic
 * @property {string | null} client_id
 * @property {string | null} software
 * @property {number} batches
 * @property {string} last_at
 * @property {string} replica
 */

/** The number of topics and clients that an alert names. */
const MAX_NAMED = 5;

/**
 * Returns the failures of all replicas.
 * @param {{ replicas?: { instance: string, failures?: Failure[] | null }[] } | undefined} status
 * @returns {Failure[]}
 */
export const failuresOf = (status) =>
  status?.replicas?.flatMap(({ instance, failures }) => (failures ?? []).map((failure) => ({ ...failure, replica: instance }))) ?? [];

/**
 * Returns whether nothing shows that a failure has ended.
 * @param {Failure} failure
 * @returns {boolean}
 */
export const isOpen = (failure) => failure.is_failing || failure.is_untried;

/** @type {Record<string, string>} */
const KINDS = { store: "store", side_topic: "side topic", settings: "settings of", memory: "memory:" };

/**
 * @param {Failure} failure
 * @returns {unknown[]}
 */
const partOf = ({ kind, name }) => [`${KINDS[kind] ?? kind} `, ["side_topic", "settings"].includes(kind) ? topicLink(name) : el("bdi", {}, name)];

/**
 * @param {Failure[]} all
 * @returns {Failure[][]}
 */
const byPart = (all) => [...Map.groupBy(all, ({ kind, name }) => `${kind} ${name}`).values()];

/**
 * Says which part has failed, why and when, and what to do unless the failure has ended.
 * @param {Failure[]} rows The failures of one part.
 * @returns {unknown[]}
 */
function headline(rows) {
  const [first] = [...rows.filter((row) => row.is_failing), ...rows.filter(isOpen), ...rows];
  const age = ago((Date.now() - Math.max(...rows.map((row) => Date.parse(row.last_at)))) / 1000);
  return [
    el("strong", {}, `${first.title}. `),
    first.is_failing ? "Cause: " : "The error was: ", prose(`${first.cause}. Last failure: ${age}. ${isOpen(first) ? sentence(first.advice) : ""}`),
  ];
}

/**
 * Returns an alert for each part that is failing, or has failed in the last ten minutes.
 * @param {Failure[]} all
 * @returns {Element[]}
 */
export function failureAlerts(all) {
  return byPart(all.filter((row) => row.is_failing || seenNow([row]).length)).map((rows) => {
    const [{ kind, name }] = rows;
    const senders = [...Map.groupBy(rows.filter((row) => row.topic), (row) => `${row.topic} ${row.client_id}`).values()];
    const lines = senders.slice(0, MAX_NAMED).map((same) => el("li", {}, topicLink(same[0].topic ?? ""), ": ",
      count(same.reduce((sum, row) => sum + row.batches, 0), "batch", "batches"), " failed, client ", clientLink(same[0].client_id ?? "")));
    const more = senders.length > MAX_NAMED ? el("li", {}, link("refusals", {}, `View all ${number(senders.length)} topics and clients`)) : null;
    return el("li", { class: rows.some((row) => row.is_failing) ? "over" : "near", "data-key": `${kind} ${name}` },
      headline(rows), kind === "store" ? [" ", link("claims", {}, "Claim check")] : null,
      lines.length ? el("ul", { class: "fixes" }, lines, more) : null,
      whose({ replicas: [...new Set(rows.map((row) => row.replica))] }));
  });
}

/**
 * Returns the section on the failed batches that `matches`, or null if there are known to be none.
 * @param {{ failures: Failure[], isStatusStale: boolean }} state
 * @param {(failure: Failure) => boolean} matches
 * @returns {Element | null}
 */
export function failedBatches({ failures, isStatusStale }, matches) {
  const failed = failures.filter((row) => row.topic && matches(row));
  if (!failed.length && !isStatusStale) return null;
  const rows = failed.map((row) => ({
    key: JSON.stringify([row.kind, row.name, row.topic, row.client_id, row.replica]),
    cells: [[topicLink(row.topic ?? "", { class: "name" }), whose(row)], clientLink(row.client_id ?? ""), partOf(row),
      [number(row.batches), row.error_code ? el("span", { class: "quiet block" }, `answered with ${errorText(row.error_code)}`) : null], clock(row.last_at)],
  }));
  return el("section", { "aria-labelledby": "h-failed" },
    el("h2", { id: "h-failed" }, "Failed writes"),
    isStatusStale ? el("p", { class: "outcome near" }, "The current failed writes are unknown, because the status could not be loaded.") : null,
    byPart(failed).map((same) => el("p", { class: `outcome ${same.some((row) => row.is_failing) ? "over" : "near"}` }, headline(same))),
    rows.length ? table("Failed writes", ["Topic", "Client", "Failed part", { label: "Failed batches", kind: "num" }, { label: "Latest", kind: "num" }], rows) : null);
}

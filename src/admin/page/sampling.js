// Tells exact sizes from sampled ones, and says how much of a topic was measured.

import { el } from "./dom.js";
import { count, number } from "./words.js";

/**
 * The fields of a row from `/api/v1/topics` that describe its sample.
 * @typedef {object} Topic
 * @property {string[]} at_least_gates
 * @property {number} unmeasured_records
 */

/**
 * Returns whether a gate's largest size is only a lower bound. Wire sizes are always exact.
 * @param {Topic} topic
 * @param {string} gate
 * @returns {boolean}
 */
export const isLowerBound = (topic, gate) => gate !== "batch" && topic.at_least_gates.includes(gate);

/**
 * Returns whether a gate's distribution omits some of the forwarded sizes.
 * @param {Topic} topic
 * @param {string} gate
 * @param {Record<string, { count: number }>} sizes The distributions from `/api/v1/sizes`.
 * @returns {boolean}
 */
export function isSampled(topic, gate, sizes) {
  if (gate === "batch") return false;
  return isLowerBound(topic, gate) || (gate === "uncompressed" ? sizes.uncompressed.count < sizes.batch.count : topic.unmeasured_records !== 0);
}

/**
 * Returns the line on how many records were measured, or null if all were.
 * @param {Topic} topic
 * @param {number} measured
 * @returns {Element | null}
 */
export function sampleNote({ unmeasured_records: unmeasured }, measured) {
  if (unmeasured === 0) return null;
  const share = `${number(measured)} of ${count(measured + unmeasured, "record")}`;
  return el("p", { class: "quiet block" }, `sizegate measured ${share}. Wire sizes are exact. Limits apply to every record. To measure every record, set `,
    el("code", {}, "inspection.decode: always"), " or run ", el("code", {}, "sizegate scan"), ".");
}

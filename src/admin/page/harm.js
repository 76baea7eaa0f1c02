// Ranks refusal groups by the harm that they do, and describes that harm.

import { clock, count } from "./words.js";

/**
 * The fields of a group from `/api/v1/refusals/recent` that measure harm.
 * @typedef {object} Group
 * @property {string} topic
 * @property {boolean} is_observed
 * @property {number} last_ten_minutes
 * @property {number} last_hour
 * @property {string} first_at
 * @property {boolean} is_diverted
 * @property {boolean} is_exempt
 * @property {boolean} producer_stops
 * @property {number} collateral_records
 * @property {number} diverted_records
 */

/**
 * Returns whether a group or a topic's row belongs to a scratch topic, on which `sizegate probe` provokes refusals.
 * @param {{ topic: string }} group
 * @returns {boolean}
 */
export const isProbe = (group) => group.topic.startsWith("sizegate-probe-");

/**
 * Returns the sort keys, most significant first. A diverted record can be sent back, so it ranks below a refused one.
 * @param {Group} group
 * @returns {number[]}
 */
const harm = (group) => [
  !isProbe(group),
  !group.is_exempt,
  !group.is_observed,
  group.producer_stops,
  group.collateral_records,
  !group.is_diverted,
  group.diverted_records,
  group.last_ten_minutes,
  group.last_hour,
].map(Number);

/**
 * Orders groups with the most harmful first.
 * @param {Group} a
 * @param {Group} b
 * @returns {number}
 */
export function byHarm(a, b) {
  const other = harm(a);
  return harm(b).map((key, i) => key - (other[i] ?? 0)).find((difference) => difference !== 0) ?? 0;
}

/**
 * Describes what happened to the records since the group's first refusal. The text is empty if only oversized ones failed.
 * @param {Group} group
 * @returns {string}
 */
export function cost(group) {
  const [failed, fails] = group.is_observed ? ["would have failed", "would fail"] : ["failed", "fails"];
  const since = `since ${clock(group.first_at)}`;
  return [
    group.diverted_records && `${count(group.diverted_records, "record")} diverted to the side topic ${since}`,
    group.collateral_records && `${count(group.collateral_records, "other record")} ${failed} too ${since}`,
    group.producer_stops && `this producer also ${fails} later records or its transaction, so the counts are a lower bound`,
  ].filter(Boolean).join("; ");
}

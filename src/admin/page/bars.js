// How near a topic is to each of its limits.

import { el } from "./dom.js";
import { isLowerBound } from "./sampling.js";
import { GATES, limitText, measured, number, scopeText, sourceWord } from "./words.js";

/** Returns the gate whose largest size is compared with a limit. A compressed record counts as no more than its batch. */
function comparedGate({ largest }, limit) {
  if (!limit.is_per_record) return limit.gate;
  const [total, record] = [measured(largest, limit.gate), measured(largest, "record")];
  return total !== null && total < record ? limit.gate : "record";
}

/** Each limit of a topic with what was measured at its gate. */
export function gates(topic, nearShare) {
  return topic.limits.map((limit) => {
    const counts = topic.gates.find(({ gate }) => gate === limit.gate);
    const compared = comparedGate(topic, limit);
    const largest = measured(topic.largest, compared);
    const share = largest === null || limit.gate === "ratio" ? null : largest / limit.limit_bytes;
    const isOver = (counts?.violations ?? 0) > 0;
    const isNear = (counts?.near_limit ?? 0) > 0 || (!limit.is_offloaded_above && (share ?? 0) > nearShare);
    return {
      ...limit,
      largest,
      share,
      isLowerBound: isLowerBound(topic, compared),
      near: counts?.near_limit ?? 0,
      over: counts?.violations ?? 0,
      kind: isOver ? "over" : isNear ? "near" : share === null ? "none" : "within",
    };
  });
}

/** Decoration: the words beside it say the same. */
export function bar({ share, kind }, nearShare) {
  const filled = Math.min(100, Math.max(share > 0 ? 1 : 0, (share ?? 0) * 100));
  return el("svg", { class: `bar ${kind}`, viewBox: "0 0 100 8", preserveAspectRatio: "none", "aria-hidden": "true" },
    el("rect", { class: "track", width: 100, height: 8, rx: 1 }),
    el("rect", { class: "fill", width: filled.toFixed(1), height: 8, rx: 1 }),
    el("rect", { class: "mark", x: nearShare * 100 - 0.4, width: 0.8, height: 8 }));
}

/** Formats a gate's share of its limit. A lower bound is rounded down, and is never shown as "<1%". */
export function percent({ share, isLowerBound }) {
  const whole = `${number(Math.floor(share * 100))}%`;
  if (isLowerBound) return `at least ${share < 0.01 ? `${Math.floor(share * 10_000) / 100}%` : whole}`;
  return share > 0 && share < 0.01 ? "<1%" : whole;
}

/** One line of a list: gate, bar, words. */
export function gateLine(gate, nearShare) {
  const words = gate.share === null
    ? ["limit ", limitText(gate.gate, gate.limit_bytes)]
    : [el("strong", {}, percent(gate)), " of ", limitText(gate.gate, gate.limit_bytes)];
  return el("li", { class: gate.kind },
    el("span", { class: "gate", title: GATES[gate.gate] ?? null }, gate.gate),
    bar(gate, nearShare),
    el("span", { class: "share" }, words,
      el("span", { class: "quiet" }, ` · ${scopeText(gate)}${sourceWord(gate)}`),
      gate.over ? [" ", el("span", { class: "overtext unbroken" }, `· ${number(gate.over)} over limit`)] : null));
}

/** The words for "largest that passed" in a table. */
export const largestText = (gate) =>
  gate.largest === null ? "not measured" : `${gate.isLowerBound ? "at least " : ""}${number(gate.largest)}`;

export const countText = (gate) =>
  [gate.near ? `${number(gate.near)}\u00a0near` : null, gate.over ? `${number(gate.over)}\u00a0over` : null].filter(Boolean).join(", ") || "none";

/**
 * Returns a topic's largest forwarded record, in the form that `largestText` takes.
 * @param {object} topic
 * @returns {{ largest: number | null, isLowerBound: boolean, countsTickets: boolean }}
 */
export const largestRecord = (topic) =>
  ({ largest: measured(topic.largest, "record"), isLowerBound: isLowerBound(topic, "record"), countsTickets: topic.batches?.offloaded > 0 });

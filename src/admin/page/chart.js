// The distribution of one kind of size, with the limits drawn on it.
//
// Bars stand on a logarithmic axis, one for each power of two. Heights grow with the square root of the count, so
// that the rare large sizes, which are the point, stay visible. A table says the same in words.

import { el } from "./dom.js";
import { isLowerBound, isSampled } from "./sampling.js";
import { measured, number, scopeText, size, sourceText } from "./words.js";

export const MEASURES = {
  batch: "Batches (wire size)",
  uncompressed: "Batches (uncompressed)",
  record: "Records",
  estimate: "Records (Java estimate)",
};

const HEIGHT = 260;
const TOP = 52;
const BOTTOM = 34;
/** The room for one and a half labels, because the first and the last are not centred. */
const TICK_SPACING = 84;
const MIB = 1 << 20;

/** Returns the size that a refusal contributes to the chart of `gate`, or null if that size was not measured. */
function refusedBytes(refusal, gate) {
  if (refusal.gate === gate) return refusal.size_bytes;
  return { batch: refusal.batch_bytes, uncompressed: refusal.uncompressed_bytes }[gate] ?? null;
}

/**
 * Draws the distribution of `gate` among `distributions`, which `/api/v1/sizes` returns. They count only forwarded batches, so
 * the sizes of `refusals` are stacked on top. The largest size comes from `topic`, because a sample can lack it.
 */
export function distribution(topic, distributions, gate, refusals, width) {
  const sizes = distributions[gate];
  const largest = Math.max(measured(topic.largest, gate) ?? 0, sizes.largest_bytes ?? 0);
  const isSample = isSampled(topic, gate, distributions);
  const refused = refusals.filter((refusal) => refusedBytes(refusal, gate) !== null);
  if (!largest && !refused.length) return el("p", { class: "empty" }, "The chart shows forwarded records, and none has been measured yet.");
  const buckets = merged(sizes.buckets).map((bucket) => ({
    ...bucket,
    refused: refused.map((refusal) => refusedBytes(refusal, gate)).filter((bytes) => bytes > bucket.from && bytes <= bucket.to).length,
  }));
  const mine = topic.limits.filter((limit) => limit.gate === gate);
  const key = (kind, text) => el("li", {}, el("span", { class: `swatch ${kind}`, "aria-hidden": "true" }), text);
  const average = sizes.count ? `, ${isSample ? "sample average" : "average"} ${number(sizes.sum_bytes / sizes.count)}` : "";
  return el("figure", { class: "chart" },
    el("figcaption", {}, el("ul", { class: "legend" },
      key("forwarded", largest
        ? `Forwarded since startup: largest ${isLowerBound(topic, gate) ? "at least " : ""}${number(largest)} bytes${average}`
        : `0 ${isSample ? "measured" : "forwarded"}`),
      refused.length ? key("refused", refusedText(refused, gate)) : null,
      mine.map((limit) => key("line", `Limit: ${number(limit.limit_bytes)} bytes, ${scopeText(limit)}${sourceText(limit)}`)))),
    drawing(buckets, mine, largest, Math.max(240, width - 34)),
    el("details", {}, el("summary", {}, "Show as a table"), asTable(buckets, isSample)),
    refused.length ? el("p", { class: "quiet block" }, "Refused sizes come from the last 1,000 refusals.") : null);
}

function refusedText(refused, gate) {
  const largest = refused.reduce((a, b) => (refusedBytes(b, gate) > refusedBytes(a, gate) ? b : a));
  const gates = [...new Set(refused.map((refusal) => refusal.gate))];
  return `${number(refused.length)} refused at the ${gates.join(", ")} ${gates.length === 1 ? "gate" : "gates"}: ` +
    `largest ${largest.at_least && largest.gate === gate ? "at least " : ""}${number(refusedBytes(largest, gate))} bytes`;
}

const total = (bucket) => bucket.count + bucket.refused;

/** The bucket of the broker's default limit is 12 bytes wide: no bar could show it. */
function merged(buckets) {
  const all = [];
  let from = 0;
  for (const { le_bytes: to, count } of buckets) {
    if (from === MIB && to < 2 * MIB) {
      const before = all[all.length - 1];
      before.count += count;
      before.to = to;
    } else {
      all.push({ from, to: to ?? Infinity, count });
    }
    from = to;
  }
  return all;
}

const place = (bytes) => Math.log2(Math.max(bytes, 128));

function drawing(buckets, limits, largest, width) {
  const used = buckets.filter((bucket) => total(bucket) > 0);
  const high = Math.max(largest, ...used.map((bucket) => (bucket.to === Infinity ? bucket.from * 2 : bucket.to)), ...limits.map((limit) => limit.limit_bytes * 1.6));
  const low = Math.min(largest || Infinity, ...used.map((bucket) => bucket.from), ...limits.map((limit) => limit.limit_bytes / 2));
  const first = Math.max(7, Math.floor(place(low)) - 1);
  const lastPower = Math.min(31, Math.max(first + 5, Math.ceil(place(high))));
  const left = 8;
  const inner = width - 2 * left;
  const x = (bytes) => left + ((place(bytes) - first) / (lastPower - first)) * inner;
  const tallest = Math.max(...used.map(total));
  const y = (n) => (HEIGHT - TOP - BOTTOM) * Math.sqrt(n / tallest);
  const floor = HEIGHT - BOTTOM;
  const bars = used.map((bucket) => {
    const from = Math.max(x(bucket.from || 128), left);
    const to = bucket.to === Infinity ? width - left : x(bucket.to);
    const forwarded = bucket.count ? Math.max(2, y(bucket.count)) : 0;
    const refused = bucket.refused ? Math.max(4, y(total(bucket)) - forwarded) : 0;
    const column = (kind, base, height) => height > 0 &&
      el("rect", { class: kind, x: (from + 1.5).toFixed(1), y: (floor - base - height).toFixed(1), width: Math.max(1, to - from - 3).toFixed(1), height: height.toFixed(1), rx: 2 });
    const label = (kind, n, base) =>
      el("text", { class: kind, x: ((from + to) / 2).toFixed(1), y: (floor - base - 5).toFixed(1), "text-anchor": "middle" }, short(n));
    const isOver = limits.some((limit) => !limit.is_per_record && bucket.from >= limit.limit_bytes);
    const hasLabel = bucket.count > 0 && (to - from > 26 || width > 600);
    return el("g", {},
      column(isOver ? "column over" : "column", 0, forwarded),
      column("column refused", forwarded, refused),
      hasLabel && label("value", bucket.count, forwarded + refused),
      bucket.refused > 0 && label("value refused", bucket.refused, forwarded + refused + (hasLabel ? 14 : 0)));
  });
  const step = Math.max(1, Math.ceil((lastPower - first) / (inner / TICK_SPACING)));
  const ticks = [];
  for (let power = first; power <= lastPower; power += step) {
    const at = x(2 ** power);
    ticks.push(el("g", {},
      el("line", { class: "tick", x1: at.toFixed(1), x2: at.toFixed(1), y1: floor, y2: floor + 4 }),
      el("text", { class: "label", x: at.toFixed(1), y: floor + 21, "text-anchor": at < 30 ? "start" : at > width - 30 ? "end" : "middle" }, size(2 ** power))));
  }
  const lines = limits.map((limit) => {
    const at = x(limit.limit_bytes);
    const isRight = at > width / 2;
    return el("g", { class: "limit" },
      el("line", { x1: at.toFixed(1), x2: at.toFixed(1), y1: 18, y2: floor }),
      el("text", { x: (at + (isRight ? 4 : -4)).toFixed(1), y: 12, "text-anchor": isRight ? "end" : "start" }, `limit ${size(limit.limit_bytes)}`));
  });
  const most = x(largest);
  const marker = largest > 0 && el("path", { class: "largest", d: `M${most.toFixed(1)} ${floor + 1}l-5 8h10z` });
  return el("svg", { class: "drawing", width, height: HEIGHT, viewBox: `0 0 ${width} ${HEIGHT}`, "aria-hidden": "true" },
    el("line", { class: "axis", x1: left, x2: width - left, y1: floor, y2: floor }), bars, ticks, marker, lines);
}

function asTable(buckets, isSample) {
  const rows = buckets.filter((bucket) => total(bucket) > 0).map((bucket) => el("tr", {},
    el("th", { scope: "row" }, bucket.to === Infinity ? `over ${size(bucket.from)}` : `${number(bucket.from + 1)} to ${number(bucket.to)}`),
    el("td", { class: "num" }, number(bucket.count)), el("td", { class: "num" }, number(bucket.refused))));
  return el("table", { class: "plain" },
    el("thead", {}, el("tr", {}, el("th", { scope: "col" }, "Bytes"), el("th", { scope: "col", class: "num" }, isSample ? "Forwarded (sample)" : "Forwarded"), el("th", { scope: "col", class: "num" }, "Refused"))),
    el("tbody", {}, rows));
}

function short(n) {
  if (n < 10_000) return number(n);
  if (n < 1e6) return `${Number((n / 1e3).toPrecision(3))} k`;
  return `${Number((n / 1e6).toPrecision(3))} M`;
}

// The last hour's refusals, by topic, gate and client: what whoever is woken needs first.

import { clientLink } from "./clients.js";
import { el, link, table } from "./dom.js";
import { byHarm, cost, isProbe } from "./harm.js";
import { whose } from "./replicas.js";
import { ago, clock, count, isInvalidTicket, number, size } from "./words.js";

/** Returns the groups of the last ten minutes that need attention, most harmful first. */
export const now = (groups) => groups.filter((group) => group.last_ten_minutes > 0 && !isProbe(group) && !group.is_exempt).sort(byHarm);

const TEN_MINUTES_MS = 600_000;

/** Returns the consumers or producers that were detected in the last ten minutes. */
export const seenNow = (entries) => entries.filter((seen) => Date.now() - new Date(seen.last_at) <= TEN_MINUTES_MS);

const gateOf = (group) => group.gate ?? "broker";
const verb = (group) => (group.is_diverted ? "had records diverted" : group.is_observed ? "forwarded over a limit" : group.refused_by === "broker" ? "refused by the broker" : "refused");
const since = (at) => ago((Date.now() - new Date(at)) / 1000);
const keyOf = (group) => `${group.topic} ${gateOf(group)} ${group.client_id} ${group.refused_by} ${group.is_observed} ${group.is_diverted}`;
const severity = (group) => (group.is_observed || group.is_diverted || isProbe(group) ? "near" : "over");

/** A link to the last refusal of the group. */
const lastOne = (group) => link(`refusal/${encodeURIComponent(group.last_id)}`, { class: "latest", "data-key": keyOf(group) }, `Latest refusal, ${since(group.last_at)}`);

/** A bar for each minute of the last hour; the words beside it say the sum. */
export function minutes(byMinute) {
  const most = Math.max(1, ...byMinute);
  const bars = byMinute.map((n, i) => (n ? el("rect", { class: "column", x: i * 2, width: 1.6, y: (16 - Math.max(2, (16 * n) / most)).toFixed(1), height: Math.max(2, (16 * n) / most).toFixed(1) }) : null));
  return el("svg", { class: "minutes", width: 120, height: 18, viewBox: "0 0 120 18", "aria-hidden": "true" },
    el("line", { class: "axis", x1: 0, x2: 120, y1: 17, y2: 17 }), bars);
}

/** Formats a refusal's size and limit. Exact byte counts are used if rounding would make the two look equal. */
function sizeAndLimit({ size_bytes: bytes, limit_bytes: limit, at_least: isLowerBound }) {
  const isAmbiguous = limit && size(bytes) === size(limit);
  const format = (n) => (isAmbiguous ? `${number(n)} B` : size(n));
  return `${isLowerBound ? "at least " : ""}${format(bytes)}${limit ? `, limit ${format(limit)}` : ""}`;
}

/** One line under "Needs attention". `latest` is the group's most recent refusal, if the server still retains it. */
export function groupLine(group, latest) {
  const units = ["config", "frame"].includes(group.gate) ? ["request"] : ["batch", "batches"];
  return el("li", { class: severity(group), "data-key": keyOf(group) },
    el("strong", {}, link(`topics/${encodeURIComponent(group.topic)}`, {}, group.topic), `: ${count(group.last_ten_minutes, ...units)} ${verb(group)}`),
    " in the last 10 minutes",
    group.gate ? ` at the ${group.gate} gate` : null,
    latest?.size_bytes ? ` (latest: ${isInvalidTicket(latest) ? "invalid ticket" : sizeAndLimit(latest)})` : null,
    ", client ", clientLink(group.client_id),
    cost(group) ? ["; ", el("strong", {}, cost(group))] : null,
    el("span", { class: "quiet block" }, `${number(group.last_hour)} in the last hour, first at ${clock(group.first_at)} `,
      minutes(group.by_minute), " ", lastOne(group)),
    whose(group));
}

/** All groups of the last hour that `matches`. */
export function recentTable(groups, matches) {
  const rows = groups.filter(matches).sort(byHarm).map((group) => ({
    key: keyOf(group),
    cells: [
      [link(`topics/${encodeURIComponent(group.topic)}`, { class: "name" }, group.topic), whose(group)],
      el("span", { class: `chip ${severity(group)}` }, gateOf(group)),
      [group.is_diverted ? "diverted" : verb(group), cost(group) ? el("span", { class: "quiet block" }, cost(group)) : null],
      [clientLink(group.client_id), el("span", { class: "quiet block" }, group.software || "unknown library")],
      number(group.last_ten_minutes),
      [number(group.last_hour), " ", minutes(group.by_minute)],
      clock(group.first_at),
      lastOne(group),
    ],
  }));
  if (!rows.length) return null;
  return el("section", { "aria-labelledby": "h-recent" },
    el("h2", { id: "h-recent" }, "Last hour"),
    el("p", { class: "quiet above" }, count(rows.length, "group"), " by topic, gate and client, most harmful first. Counts are batches or requests, and each bar is one minute."),
    table("Refusals in the last hour", ["Topic", "Gate", "Outcome", "Client", { label: "Last 10 minutes", kind: "num" }, { label: "Last hour", kind: "num" }, "First", "Latest"], rows));
}

// All topics: limits in force, where each comes from, how near. What needs attention comes first.

import { address } from "./address.js";
import { gateLine, gates } from "./bars.js";
import { role } from "./counterparts.js";
import { alertLink, el, link, table } from "./dom.js";
import { misaligned } from "./families.js";
import { filters, input, labelled, select } from "./fields.js";
import { isProbe } from "./harm.js";
import { now } from "./recent.js";
import { whose } from "./replicas.js";
import { refusalsOnDisplay } from "./state.js";
import { count, forwarded, number, size } from "./words.js";

export const label = "Topics";
export const title = () => "Topics";
export const asks = () => ({ topics: "topics" });

const PAGE = 50;
const SHOWN = {
  "": "All topics",
  used: "With produce traffic",
  near: "Near or over a limit",
  refused: "With refusals",
  ruled: "Matched by a rule",
};
const ORDERS = { "": "Most urgent", name: "Name", size: "Largest record", batches: "Most batches" };

export const toolbar = ({ choose }) => filters("Topics", choose,
  labelled("Filter by name", input("q", { type: "search" }), { isWide: true }),
  labelled("Show", select("show", SHOWN)),
  labelled("Sort by", select("order", ORDERS)));

/** Returns the alerts if a link leads to them, the top of the list if the reader has turned the page, or else a filtered list. */
export function follow({ params, before, region }) {
  if (params.get("at") === "alerts") return document.getElementById("attention");
  if (before) return params.has("page") ? region.querySelector("[role=status]") : null;
  return params.size ? region.parentElement.querySelector("h1") : null;
}

export function body({ topics, state }, { params }) {
  const nearShare = state.status?.near_limit ?? 1;
  const blocked = new Set(state.claims?.held.map(({ topic }) => topic));
  const failing = new Set(state.failures.filter((failure) => failure.is_failing).map(({ topic }) => topic));
  const tooSmall = new Set(misaligned(state.families).map(({ topic }) => topic));
  const alerted = new Set(refusalsOnDisplay(state).map(({ topic }) => topic));
  // A topic's most harmful group comes last, so its position is the one that the map keeps.
  const harm = new Map(now(state.recent).reverse().map((group, i) => [group.topic, i + 1]));
  const all = topics.topics.map((topic) => ({ ...topic, isBlocked: blocked.has(topic.topic), isFailing: failing.has(topic.topic),
    hasAlert: alerted.has(topic.topic), isTooSmall: tooSmall.has(topic.topic), harm: harm.get(topic.topic) ?? 0, gates: gates(topic, nearShare) }));
  const found = all.filter(matches(params)).sort(order(params.get("order")));
  const pages = Math.max(1, Math.ceil(found.length / PAGE));
  const page = Math.min(pages, Math.max(1, Number(params.get("page")) || 1));
  const shown = found.slice((page - 1) * PAGE, page * PAGE);
  const rows = shown.map((topic) => ({ key: topic.topic, cells: cells(topic, nearShare) }));
  return [
    el("p", { role: "status", class: "quiet", tabindex: -1 },
      found.length === all.length ? count(all.length, "topic") : `${number(found.length)} of ${count(all.length, "topic")}`,
      pages > 1 ? `, showing ${number((page - 1) * PAGE + 1)} to ${number((page - 1) * PAGE + shown.length)}` : ""),
    rows.length
      ? table("Topics", ["Topic", { label: "Largest size forwarded since startup, as a share of each limit", kind: "grow" },
        { label: "Largest record sent", kind: "num" }, { label: "Forwarded batches", kind: "num" }, { label: "Refused batches", kind: "num" }], rows)
      : el("p", { class: "empty" }, all.length ? noMatch(params.get("q")) : "No topics have been loaded yet."),
    pages > 1 ? pager(page, pages, params) : null,
  ];
}

/** The name may be that of a partition, a client or a refusal. */
const noMatch = (words) => ["No topics match.", words ? [" ", link(address("refusals", { topic: words }), {}, `Search the refusals for “${words}”`)] : null];

function largestCell(sent) {
  if (!sent) return el("span", { class: "quiet" }, "not measured");
  return [sent.at_least ? "at least " : "", el("span", { class: "unbroken" }, size(sent.record_bytes))];
}

function cells(topic, nearShare) {
  const { batches } = topic;
  const observed = batches?.observed ?? 0;
  return [
    [link(`topics/${encodeURIComponent(topic.topic)}`, { class: "name" }, topic.topic),
      topic.isBlocked ? alertLink({ class: "overtext block" }, "a partition is blocked") : null,
      topic.isFailing ? alertLink({ class: "overtext block" }, "its large records cannot be written") : null,
      topic.isTooSmall ? alertLink({ class: "neartext block" }, "too small for its main topic") : null,
      topic.rule ? el("span", { class: "quiet block" }, `rule “${topic.rule}”`, topic.action === "reject" ? "" : `, ${topic.action}`) : null,
      role(topic), whose(topic)],
    topic.gates.length
      ? el("ul", { class: "gates" }, topic.gates.map((gate) => gateLine(gate, nearShare)))
      : el("span", { class: "quiet" }, "No limit is known. The broker enforces its own limit."),
    largestCell(topic.largest_sent),
    [batches ? number(forwarded(batches)) : el("span", { class: "quiet" }, "0"),
      batches?.diverted ? el("span", { class: "neartext block" }, `${number(batches.diverted)} with diversions`) : null],
    [el("span", { class: batches?.refused ? "overtext" : "quiet" }, number(batches?.refused ?? 0)),
      observed ? el("span", { class: "neartext block" }, `${number(observed)} observed`) : null],
  ];
}

const oversized = ({ batches }) => (batches ? batches.refused + batches.observed + batches.diverted : 0);

function matches(params) {
  const words = (params.get("q") ?? "").toLowerCase();
  const kind = params.get("show") ?? "";
  return (topic) => {
    if (words && !topic.topic.toLowerCase().includes(words)) return false;
    switch (kind) {
      case "used": return topic.batches !== null;
      case "near": return topic.gates.some((gate) => gate.kind === "near" || gate.kind === "over");
      case "refused": return oversized(topic) > 0;
      case "ruled": return topic.rule !== null;
      default: return true;
    }
  };
}

function order(by) {
  const byName = (a, b) => (a.topic < b.topic ? -1 : a.topic > b.topic ? 1 : 0);
  const rank = new Map([
    ["name", () => 0],
    ["size", (topic) => topic.largest_sent?.record_bytes ?? -1],
    ["batches", (topic) => (topic.batches ? forwarded(topic.batches) : -1)],
  ]).get(by) ?? urgency;
  return (a, b) => rank(b) - rank(a) || byName(a, b);
}

/** Ranks the topics like their alerts, and then by earlier refusals and the nearest gate. Idle and scratch topics come last. */
function urgency(topic) {
  if (isProbe(topic)) return -1;
  // A family member is meant to accept the records that it reports.
  const refused = oversized(topic) - (topic.is_exempt ? topic.batches?.observed ?? 0 : 0);
  const nearest = Math.max(0, ...topic.gates.map((gate) => Math.min(1, gate.share ?? 0)));
  const alert = topic.hasAlert ? 2e8 : topic.isTooSmall ? 1e8 : 0;
  return (topic.isFailing ? 2e9 : 0) + (topic.isBlocked ? 1e9 : 0) + alert + 100 * topic.harm + (refused > 0 ? 10 + Math.log10(1 + refused) : 0) + nearest + (topic.batches ? 0.001 : 0);
}

function pager(page, pages, params) {
  const to = (number) => address("topics", { ...Object.fromEntries(params), page: number });
  const step = (words, number, isThere) =>
    isThere ? link(to(number), { class: "button" }, words) : el("span", { class: "button off", "aria-disabled": "true" }, words);
  return el("nav", { class: "pager", "aria-label": "Pages" },
    step("Previous", page - 1, page > 1),
    el("span", {}, `Page ${number(page)} of ${number(pages)}`),
    step("Next", page + 1, page < pages));
}

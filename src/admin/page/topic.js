// One topic: every gate with its limit, the sizes seen, the last refusals.

import { address } from "./address.js";
import { destinations, isOwnTopic, sources } from "./counterparts.js";
import { el, link, table } from "./dom.js";
import { bar, countText, gates, largestRecord, largestText, percent } from "./bars.js";
import { distribution, MEASURES } from "./chart.js";
import { failedBatches } from "./failures.js";
import { cards } from "./refusals.js";
import { familyOf } from "./families.js";
import { stuck, stuckLine } from "./consumers.js";
import { suspects, suspectLine } from "./lingering.js";
import { recentTable, seenNow } from "./recent.js";
import { none, whose } from "./replicas.js";
import { sampleNote } from "./sampling.js";
import { sendersSection } from "./senders.js";
import { newerButton, steady } from "./steady.js";
import { GATES, count, forwarded, limitText, number, scopeText, sourceText } from "./words.js";

const REFUSALS = 10;

export const title = (name) => name;

export const trail = () => el("p", { class: "trail" }, link("topics", {}, "All topics"));

export const asks = (name) => {
  const topic = encodeURIComponent(name);
  return {
    topics: `topics?topic=${topic}`,
    sizes: `sizes?topic=${topic}`,
    refusals: `refusals?topic=${topic}`,
  };
};

export function body({ topics, sizes, refusals, state }, { name, params, width }) {
  const [topic] = topics.topics;
  if (!topic) {
    return el("p", { class: "empty" }, "sizegate does not know a topic with this name. ", link(address("refusals", { topic: name }), {}, "Search the refusals for it"));
  }
  const nearShare = state.status?.near_limit ?? 1;
  const here = `topics/${encodeURIComponent(name)}`;
  const failed = failedBatches(state, (failure) => failure.topic === name || failure.name === name);
  return [
    facts(topic),
    failed,
    sources(topic),
    destinations(topic, state.status?.command_arguments ?? ""),
    largestLine(largestRecord(topic)),
    el("section", { "aria-labelledby": "h-gates" },
      el("h2", { id: "h-gates" }, "Gates"),
      gateTable(topic, nearShare)),
    el("section", { "aria-labelledby": "h-sizes" },
      el("h2", { id: "h-sizes" }, "Size distribution"),
      chart(topic, sizes.sizes, refusals.refusals, here, params, width)),
    sizes.sizes ? sendersSection(sizes.senders) : null,
    recentTable(state.recent, (group) => group.topic === name),
    family(state.families, name),
    consumers(state.lingering, name),
    waiting(state.lingering, name),
    failed && !refusals.refusals.length ? null : el("section", { "aria-labelledby": "h-refusals" },
      el("h2", { id: "h-refusals" }, "Recent refusals"),
      last(refusals.refusals, name)),
  ];
}

const ACTIONS = {
  reject: "oversized batches are refused",
  observe: "oversized batches are counted and forwarded",
  offload: "oversized values are offloaded",
  divert: "oversized records go to a side topic",
};

function facts(topic) {
  const { batches } = topic;
  const words = [
    topic.rule ? `Rule “${topic.rule}”` : "No matching rule",
    topic.is_exempt && topic.action !== "offload" ? null : ACTIONS[topic.action],
    topic.is_exempt ? "as a family member, it only reports the size limits that it inherits" : null,
    batches ? `${count(forwarded(batches), "batch", "batches")} forwarded, ${number(batches.refused)} refused` : null,
    batches || isOwnTopic(topic) ? null : "no produce traffic since startup",
    batches?.offloaded ? `${number(batches.offloaded)} forwarded with offloaded values` : null,
    batches?.diverted ? `${number(batches.diverted)} delivered with their oversized records diverted` : null,
    batches?.observed ? `${number(batches.observed)} forwarded over a limit` : null,
  ].filter(Boolean);
  return el("p", { class: "facts" },
    words.join(" · "), " · ",
    link(address("explain", { topic: topic.topic }), { class: "unbroken" }, "Check a record size"), whose(topic));
}

/** States the largest record, which compression hides in the chart of batches. */
function largestLine(record) {
  if (record.largest === null) return null;
  return el("p", { class: "facts" }, `Largest record forwarded since startup: ${largestText(record)} bytes.`,
    record.countsTickets ? " Here and in the gates and the chart, an offloaded record counts as the size of its ticket. The senders’ sizes are the original ones." : null);
}

function gateTable(topic, nearShare) {
  const rows = gates(topic, nearShare).map((gate) => ({
    key: gate.gate,
    cells: [
      [el("span", { class: "name" }, gate.gate), el("span", { class: "quiet block" }, GATES[gate.gate] ?? "")],
      [gate.gate === "ratio" ? limitText(gate.gate, gate.limit_bytes) : number(gate.limit_bytes), el("span", { class: "quiet block" }, scopeText(gate), sourceText(gate))],
      largestText(gate),
      gate.share === null ? el("span", { class: "quiet" }, "–") : el("span", { class: "near-cell" }, bar(gate, nearShare), el("strong", {}, percent(gate))),
      el("span", { class: gate.over ? "overtext" : gate.near ? "neartext" : "quiet" }, countText(gate)),
    ],
  }));
  if (!rows.length) return el("p", { class: "empty" }, "No limit is known. The broker enforces its own limit.");
  return table("Gates of this topic", ["Gate", "Limit (bytes)", { label: "Largest forwarded since startup", kind: "num" }, { label: "Share of limit", kind: "half" }, { label: "Near or over limit", kind: "num" }], rows);
}

/** The distribution that shows a gate best, if the gate has none of its own. */
const CHARTED_AS = { key: "record", value: "record", headers: "record", ratio: "uncompressed", codec: "uncompressed" };

function chart(topic, sizes, refusals, here, params, width) {
  if (!sizes && isOwnTopic(topic)) return el("p", { class: "empty" }, "sizegate measures only what producers send, and not its own writes to this topic.");
  if (!sizes) return el("p", { class: "empty" }, "No sizes are recorded. The topic has had no produce traffic through sizegate, or it has no per-topic metrics (see telemetry.topics).");
  // Observed batches and those that the broker refused were forwarded, so `sizes` already counts them.
  const refused = refusals.filter((refusal) => refusal.refused_by === "sizegate" && refusal.error_code !== 0);
  // By default, chart the gate that was exceeded last, whatever the rule then did.
  const exceeded = [...refusals, ...topic.gates.filter(({ violations }) => violations)].map(({ gate }) => CHARTED_AS[gate] ?? gate);
  const chosen = [params.get("of"), ...exceeded, "batch"].find((gate) => Object.hasOwn(MEASURES, gate ?? ""));
  const choice = (gate) => el("li", {}, link(`${here}?of=${gate}`, { "aria-current": gate === chosen ? "true" : null }, MEASURES[gate]));
  return [
    el("ul", { class: "choices", "aria-label": "Size to chart" }, Object.keys(MEASURES).map(choice)),
    distribution(topic, sizes, chosen, refused, width),
    sampleNote(topic, sizes.record.count),
    topic.batches?.diverted ? el("p", { class: "quiet block" }, "The chart includes what remained of each batch after records were diverted.") : null,
    omitted(topic, refused),
  ];
}

/** Says so if the chart lacks the largest records that were sent. */
function omitted({ batches, largest_sent: sent }, refused) {
  if (!sent || !(batches.diverted || batches.offloaded || batches.refused > refused.length)) return null;
  return el("p", { class: "quiet block" }, "The chart leaves out diverted records, offloaded values and refusals that are not stored. ",
    `The largest record sent was ${sent.at_least ? "at least " : ""}${number(sent.record_bytes)} bytes.`);
}

function last(latest, name) {
  const refusals = steady(latest, name);
  if (!refusals.length) return none("No recent refusal is for this topic.");
  return [
    newerButton(latest, name),
    cards(refusals.slice(0, REFUSALS), name),
    refusals.length > REFUSALS ? el("p", {}, link(address("refusals", { topic: name }), {}, "All refusals for this topic")) : null,
  ];
}

function family(families, name) {
  const view = familyOf(families, name);
  return view && el("section", { "aria-labelledby": "h-family" }, el("h2", { id: "h-family" }, "Family"), view);
}

function consumers(seen, name) {
  const mine = seenNow(stuck(seen)).filter((consumer) => consumer.topic === name);
  if (!mine.length) return null;
  return el("section", { "aria-labelledby": "h-stuck" },
    el("h2", { id: "h-stuck" }, "Consumers stuck on a large batch"),
    el("ul", { class: "plain" }, mine.map((consumer) => el("li", {}, stuckLine(consumer)))));
}

function waiting(lingering, name) {
  const mine = seenNow(suspects(lingering)).filter((suspect) => suspect.topic === name);
  if (!mine.length) return null;
  return el("section", { "aria-labelledby": "h-lingering" },
    el("h2", { id: "h-lingering" }, "Producers that delay large records"),
    el("ul", { class: "plain" }, mine.map((suspect) => el("li", {}, suspectLine(suspect)))));
}

// The claim check: what went to the object store and came back, what is lost or waits, how the store fares.

import { el, link, table, topicLink } from "./dom.js";
import { copyable } from "./copy.js";
import { failedBatches } from "./failures.js";
import { none, whose } from "./replicas.js";
import { ago, count, number, size } from "./words.js";

export const label = "Claim check";
export const title = () => "Claim check";
export const asks = () => ({ claims: "claims" });

/** Somebody uses it. */
export const areThere = ({ claims }) => Boolean(claims && (claims.topics.length || claims.store.length));

/** A record that went to the fallback topic needs attention for a day. */
const DAY_S = 86_400;

const sum = (counts) => Object.values(counts).reduce((all, n) => all + n, 0);
const byClass = (counts) => Object.entries(counts).map(([word, n]) => `${number(n)} ${word === "there" ? "already stored" : word}`).join(", ");
const fellBack = (claims) => claims.topics.filter((topic) => sum(topic.fallback_records) > 0);
const lasting = (seconds) => ago(seconds).replace(" ago", "").replace("just now", "under 1 s");

/** What of it needs attention: class, what it is, words. */
export function troubles({ claims }) {
  if (!claims) return [];
  const found = [];
  const more = (row) => [" For the commands to run, see ", link("claims", {}, "Claim check"), ".", whose(row)];
  if (claims.held.length) {
    const [longest] = claims.held;
    // Consumers may wait at several offsets of one.
    const partitions = new Set(claims.held.map((held) => `${held.topic} ${held.partition}`)).size;
    found.push(["over", el("strong", {}, `${count(partitions, "partition")} ${partitions === 1 ? "is" : "are"} blocked by a value that cannot be read. `),
      `Longest wait: ${lasting(longest.seconds)}, on ${longest.topic}-${longest.partition} at offset ${number(longest.offset)}.`, more(longest)]);
  }
  for (const topic of fellBack(claims).filter((topic) => (topic.fallback_age_seconds ?? DAY_S) < DAY_S)) {
    found.push(["over", el("strong", {}, `${count(sum(topic.fallback_records), "record")} from ${topic.topic} went to the fallback topic `),
      `(${byClass(topic.fallback_records)}), most recently ${ago(topic.fallback_age_seconds)}.`, more(topic)]);
  }
  for (const topic of claims.topics.filter((topic) => topic.fallback_failures > 0 && claims.held.some((held) => held.topic === topic.topic))) {
    found.push(["over", el("strong", {}, `Writes to the fallback topic for ${topic.topic} are failing. `), `${count(topic.fallback_failures, "attempt")} failed. Consumers are blocked until a write succeeds.`, more(topic)]);
  }
  for (const topic of (claims.short_retention_topics ?? []).slice(0, 3)) {
    found.push(["over", el("strong", {}, `${topic} can keep records for longer than the store keeps objects. `),
      "That stops offloading by age, and endangers the tickets that the topic already has. Run sizegate claim retention-check."]);
  }
  const missing = claims.missing_fallback_topics ?? [];
  if (missing.length) {
    const names = [...new Set(missing.map((entry) => entry.fallback_topic))];
    const named = names.slice(0, 3).join(", ") + (names.length > 3 ? ` and ${number(names.length - 3)} more` : "");
    found.push(["near", el("strong", {}, `${names.length === 1 ? "A fallback topic is" : "Fallback topics are"} missing: `),
      `${named}. A lost object blocks its partition until the fallback topic is created.`]);
  }
  return found;
}

export function body({ claims, state }) {
  // The commands must find the proxy's configuration wherever they are pasted on its host.
  const command = (words) => copyable(`sizegate claim ${words} ${state.status?.command_arguments ?? ""}`.trim());
  if (!claims.topics.length && !claims.store.length) {
    return none("No values have been offloaded or redeemed since startup.");
  }
  return [
    saved(claims),
    failedBatches(state, ({ kind }) => kind === "store"),
    section("topics", "By topic", "Offloaded values by topic", topics(claims), "No values have been offloaded or redeemed."),
    section("held", "Blocked partitions", "Blocked partitions", held(claims, command), "No consumer is waiting for a value."),
    section("fallback", "Fallback topics", "Records sent to fallback topics", fallback(claims, command), "No records have been sent to a fallback topic."),
    section("store", "Object store", "Object store operations", store(claims, state.failures), "No requests have been sent to the object store."),
  ];
}

function section(id, heading, caption, [heads, rows], words) {
  return el("section", { "aria-labelledby": `h-${id}` },
    el("h2", { id: `h-${id}` }, heading),
    rows.length ? table(caption, heads, rows) : none(words));
}

function saved(claims) {
  const offloaded = claims.topics.reduce((all, topic) => all + topic.offloaded_bytes, 0);
  const inLog = claims.topics.filter((topic) => topic.offloaded_bytes).reduce((all, topic) => all + (topic.log_bytes ?? 0), 0);
  return el("p", { role: "status", class: "quiet" },
    `Since startup, these topics offloaded ${size(offloaded)} of uncompressed values, and wrote ${size(inLog)} to Kafka. `,
    `The cache holds ${size(claims.cache_bytes)} and has served ${count(claims.cache_hits, "ticket")}.`);
}

function topics(claims) {
  const rows = claims.topics.map((topic) => ({
    key: topic.topic,
    cells: [
      [topicLink(topic.topic, { class: "name" }), whose(topic)],
      [number(topic.offloaded_records), el("span", { class: "quiet block" }, size(topic.offloaded_bytes))],
      topic.offloaded_bytes && topic.log_bytes !== null ? size(topic.log_bytes) : el("span", { class: "quiet" }, "–"),
      [number(topic.redeemed_records), el("span", { class: "quiet block" }, size(topic.redeemed_bytes))],
      sum(topic.redeem_failures) ? el("span", { class: "neartext" }, byClass(topic.redeem_failures)) : el("span", { class: "quiet" }, "none"),
      [topic.forged ? el("span", { class: "overtext block" }, `${number(topic.forged)} forged`) : null,
        topic.orphans ? el("span", { class: "neartext block" }, `${number(topic.orphans)} orphaned`) : null,
        topic.forged || topic.orphans ? null : el("span", { class: "quiet" }, "none")],
    ],
  }));
  return [["Topic", { label: "Offloaded", kind: "num" }, { label: "Written to Kafka", kind: "num" }, { label: "Redeemed", kind: "num" }, "Failed attempts to redeem", "Forged or orphaned"], rows];
}

function held(claims, command) {
  const rows = claims.held.map((held) => ({
    key: `${held.topic} ${held.partition} ${held.offset}`,
    cells: [[topicLink(held.topic, { class: "name" }, `-${held.partition}`), whose(held)], number(held.offset), el("span", { class: "overtext" }, lasting(held.seconds)),
      command(`inspect ${held.topic} ${held.partition} ${held.offset}`)],
  }));
  return [["Partition", { label: "Offset", kind: "num" }, { label: "Blocked for", kind: "num" }, { label: "Inspect the ticket", kind: "third" }], rows];
}

function fallback(claims, command) {
  const rows = fellBack(claims).map((topic) => ({
    key: topic.topic,
    cells: [topicLink(topic.topic, { class: "name" }), byClass(topic.fallback_records), topic.fallback_age_seconds === null ? "" : ago(topic.fallback_age_seconds),
      [command(`fallback ${topic.topic}`), command(`redrive ${topic.topic}`)]],
  }));
  return [["Topic", "Records by cause", { label: "Latest", kind: "num" }, { label: "List or redrive the records", kind: "third" }], rows];
}

/** An operation's own state follows its last request to either store, so `failures` decides. */
function operationState({ operation, replica, failing, failing_seconds: seconds }, failures) {
  const rows = failures.filter((row) => row.operation === operation && row.replica === replica);
  const failure = rows.find((row) => row.is_failing);
  if (!failure && rows.length) return el("span", { class: "neartext" }, "failed, and not tried since");
  if (failing) return el("span", { class: "overtext" }, `failing (${failing}) for ${lasting(seconds)}`);
  return failure ? el("span", { class: "overtext" }, "failing for ", el("bdi", {}, failure.name)) : el("span", { class: "good" }, "healthy");
}

function store(claims, failures) {
  const rows = claims.store.map((operation) => ({
    key: `${operation.operation} ${operation.replica ?? ""}`,
    cells: [
      [el("span", { class: "name" }, operation.operation), whose(operation)],
      operationState(operation, failures),
      byClass(operation.outcomes),
      `${number(operation.mean_seconds * 1000)} ms`,
    ],
  }));
  return [["Operation", "Status", { label: "Outcomes since startup", kind: "half" }, { label: "Average latency", kind: "num" }], rows];
}

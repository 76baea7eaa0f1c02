// Numbers and the product's words, as people read them.

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });

export const number = (n) => whole.format(n);

/** `64 KiB`, `1.34 MiB`: short, for bars and lists. */
export function size(n) {
  if (n < 1024) return `${number(n)} B`;
  let value = n;
  let unit = "B";
  for (unit of ["KiB", "MiB", "GiB"]) {
    value /= 1024;
    if (value < 1024) break;
  }
  return `${Number(value.toPrecision(value < 10 ? 3 : Math.max(3, String(Math.floor(value)).length)))} ${unit}`;
}

/** A limit: the gate `ratio` has no unit. */
export const limitText = (gate, n) => (gate === "ratio" ? `${number(n)}:1` : size(n));

/** `64KiB`, `1 MiB`, `70000`, `1MB` as bytes; NaN otherwise. A comma only groups a whole number of bytes, as in `70,000`. */
export function parseSize(text) {
  const match = /^\s*(\d[\d_]*(?:\.\d+)?)\s*(B|[KMG]i?B?)?\s*$/i.exec(text) ?? /^\s*([1-9]\d{0,2}(?:,\d{3})+)\s*(B)?\s*$/i.exec(text);
  if (!match) return NaN;
  const unit = (match[2] ?? "B").toUpperCase();
  const base = unit.includes("I") || unit.length === 1 ? 1024 : 1000;
  const power = { B: 0, K: 1, M: 2, G: 3 }[unit[0]];
  return Math.round(Number(match[1].replace(/[_,]/g, "")) * (power ? base ** power : 1));
}

export function ago(seconds) {
  if (seconds < 1) return "just now";
  if (seconds < 90) return `${Math.round(seconds)} s ago`;
  if (seconds < 90 * 60) return `${Math.round(seconds / 60)} min ago`;
  if (seconds < 36 * 3600) return `${Math.round(seconds / 3600)} h ago`;
  return `${Math.round(seconds / 86400)} days ago`;
}

/** 12:03:04 CET, in the browser's time zone, with the date when it is not today's. */
export function clock(at) {
  const moment = new Date(at);
  const time = moment.toLocaleTimeString("en-GB", { hour: "2-digit", minute: "2-digit", second: "2-digit", timeZoneName: "short" });
  const isToday = moment.toDateString() === new Date().toDateString();
  return isToday ? time : `${moment.toLocaleDateString("en-CA")} ${time}`;
}

/** `3 refusals`, `1 refusal`. */
export const count = (n, one, many = `${one}s`) => `${number(n)} ${n === 1 ? one : many}`;

/** Counts the batches of a topic whose records all reached the broker, in that topic or its side topic. */
export const forwarded = (batches) => batches.forwarded + batches.offloaded + batches.observed + batches.diverted;

export const GATES = {
  batch: "Wire size of one partition's batch, after compression",
  uncompressed: "Size of one batch after decompression",
  record: "Encoded size of one record",
  estimate: "Size that the Java producer compares with max.request.size",
  key: "Size of one record's key",
  value: "Size of one record's value",
  headers: "Total size of one record's headers",
  ratio: "Uncompressed size divided by wire size",
  frame: "Size of one request",
  codec: "Compression codec of a large batch",
  config: "Topic configuration that a request sets",
};

/** Returns whether a limit on batches applies to each record instead, because a dead letter is one record. */
export const isPerRecord = ({ gate, source }) => source === "family" && (gate === "batch" || gate === "uncompressed");

/** Returns the words that precede the source of such a limit. */
export const scopeText = (limit) => (isPerRecord(limit) ? "per record, " : "");

/** Where a limit comes from, in a word. */
export function sourceWord({ source, name }) {
  switch (source) {
    case "rule": return name && name !== "limits" ? `rule “${name}”` : "default limits";
    case "topic": return "topic";
    case "broker": return "broker";
    case "family": return name ? `family, ${name}` : "family";
    default: return source;
  }
}

/** Where a limit comes from, in words. */
export function sourceText({ source, name }) {
  switch (source) {
    case "rule": return name && name !== "limits" ? `rule “${name}”` : "default limits in the configuration";
    case "topic": return "set on the topic";
    case "broker": return "inherited from the broker";
    case "segment": return "segment.bytes";
    case "family": return name ? `lowered to fit family member ${name}` : "family";
    default: return source;
  }
}

/** The size measured at a gate, of a topic's `last` or `largest`; null where none is measured. */
export const measured = (sizes, gate) => sizes?.[`${gate}_bytes`] ?? null;

/** Whether a refusal is for an invalid ticket. Its size and limit are placeholders. */
export const isInvalidTicket = (refusal) => refusal.rule === "claim_check" && refusal.gate === "headers" && refusal.limit_bytes === 0;

const ERRORS = { 10: "MESSAGE_TOO_LARGE", 19: "NOT_ENOUGH_REPLICAS", 44: "POLICY_VIOLATION", 87: "INVALID_RECORD" };
export const errorText = (code) => (code === 0 ? "forwarded" : ERRORS[code] ? `${ERRORS[code]} (${code})` : `error ${code}`);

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

/**
 * Turns one of the server's error messages into a sentence. The product's name stays in lower case.
 * @param {string} message
 * @returns {string}
 */
export const sentence = (message) => message.replace(/^(?!sizegate)[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase()).replace(/[^.?]$/, "$&.");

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

/** Returns the words that precede the source of a limit on batches that applies to each record instead. */
export const scopeText = (limit) => (limit.is_per_record ? "per record, " : "");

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

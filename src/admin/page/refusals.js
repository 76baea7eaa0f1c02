// The last 1,000 refusals: the whole text as the client got it (many clients show none of it), and who sent it.

import { address } from "./address.js";
import { clientLink } from "./clients.js";
import { addressOf, copyButton } from "./copy.js";
import { el, link, linked, prose } from "./dom.js";
import { failedBatches } from "./failures.js";
import { filters, input, labelled, select } from "./fields.js";
import { recentTable } from "./recent.js";
import { none, whose } from "./replicas.js";
import { newerButton, steady } from "./steady.js";
import { GATES, ago, clock, count, errorText, isInvalidTicket, number } from "./words.js";

export const label = "Refusals";
export const title = () => "Refusals";
export const asks = () => ({ refusals: "refusals" });

const PAGE = 25;
const MORE = 50;

export const toolbar = ({ choose }) => filters("Refusals", choose,
  labelled("Filter by topic, partition, client, library or refusal ID", input("topic", { type: "search" }), { isWide: true }),
  labelled("Exact client ID", input("client", { type: "search" })),
  labelled("Gate", select("gate", { "": "All gates", ...Object.fromEntries(Object.keys(GATES).map((name) => [name, name])) })));

const shownCount = (params) => Math.max(PAGE, Number(params.get("shown")) || PAGE);

/** Returns the element to go to within this view: the first card that "Show more" has added, or the top of a new list. */
export function follow({ params, before, region }) {
  if (!before) return null;
  return shownCount(params) > shownCount(before) ? region.querySelectorAll("article")[shownCount(before)] : region.querySelector("[role=status]");
}

export function body({ refusals: response, state }, { params }) {
  const choices = { topic: params.get("topic"), client: params.get("client"), gate: params.get("gate") };
  // A message has its ID as `id=280734`, in brackets.
  const words = (choices.topic ?? "").toLowerCase().replace(/^id[= ]|\]$/g, "");
  const matches = (refusal) => (!choices.gate || refusal.gate === choices.gate) && (!choices.client || refusal.client_id === choices.client)
    && speaksOf(refusal, words);
  const key = address("refusals", choices);
  const refusals = [...response.refusals, ...response.earlier];
  const matching = refusals.filter(matches);
  const found = steady(matching, key);
  // Failed writes are counted by topic, so a partition finds those of its topic.
  const partition = Number(/-(\d+)$/.exec(words)?.[1]);
  const failed = failedBatches(state, (failure) => matches({ ...failure, partition }));
  const shown = shownCount(params);
  const isFiltered = Object.values(choices).some(Boolean);
  const total = isFiltered ? `${number(matching.length)} of ${count(refusals.length, "refusal")}` : count(refusals.length, "refusal");
  return [
    el("p", { role: "status", class: "quiet", tabindex: -1 }, failed && !found.length && !state.isStatusStale ? "Only failed writes match" : `${total}, newest first`),
    failed,
    recentTable(state.recent, matches),
    found.length ? el("h2", {}, "Details") : failed ? null : nothing(isFiltered, state.failures),
    newerButton(matching, key),
    cards(found.slice(0, shown), key),
    found.length > shown ? el("p", {}, link(address("refusals", { ...choices, shown: shown + MORE }), { class: "button" }, "Show more")) : null,
  ];
}

/** Says that the list is empty, and points to the failed writes that the filter hides. */
function nothing(isFiltered, failures) {
  if (!isFiltered) return none("No refusals since startup.");
  const batches = failures.reduce((sum, failure) => sum + failure.batches, 0);
  const hidden = [` It hides ${count(batches, "batch", "batches")} that could not be written. `, link("refusals", {}, "View the failed writes"), "."];
  return none(["Nothing matches the filter.", batches ? hidden : null]);
}

/** Returns whether a refusal, or a group of them, has a name that contains `words`. */
const speaksOf = (refusal, words) =>
  [placeOf(refusal), ...["client_id", "software", "address", "principal", "record_key", "id", "last_id"].map((field) => refusal[field])]
    .some((name) => name?.toLowerCase().includes(words));

/** Returns the topic and, if there is one, the partition: `orders-0`. */
const placeOf = ({ topic, partition }) => (partition >= 0 ? `${topic}-${partition}` : topic);

/**
 * Returns a list of refusals. Newer ones do not push out a card that is in use, until `key` changes.
 * @param {object[]} refusals
 * @param {string} key
 * @returns {Element}
 */
export const cards = (refusals, key) => el("ol", { class: "refusals", "data-key": key, "data-retains": true }, refusals.map(entry));

/** Returns the address of the Explain tab for a refusal's own message and sender. */
const explanationOf = ({ text, error_code: code, topic, client, client_id, principal, software }) =>
  address("explain", { error: text || errorText(code), topic, client, client_id, principal, software });

/** One refusal. */
function entry(refusal) {
  const { sentence, advice, tail } = parts(refusal.text);
  const at = new Date(refusal.at);
  const here = `refusal/${encodeURIComponent(refusal.id)}`;
  return el("li", { "data-key": `${refusal.id} ${refusal.replica ?? ""}` }, el("article", { "aria-label": `Refusal ${refusal.id}`, tabindex: -1 },
    el("p", { class: "head" },
      el("span", { class: `chip ${refusal.error_code === 0 ? "near" : "over"}` }, refusal.gate ?? "broker"),
      link(`topics/${encodeURIComponent(refusal.topic)}`, { class: "name" }, placeOf(refusal)),
      el("span", { class: refusal.error_code === 0 ? "neartext" : "overtext" }, { observe: "observed", divert: "diverted" }[refusal.action] ?? "refused"),
      el("span", { class: "measure" },
        // A word that a config is set to has no size, and the broker's limit may not be known.
        (refusal.limit_bytes || refusal.size_bytes) && !isInvalidTicket(refusal)
          ? [refusal.at_least ? "at least " : "", el("strong", {}, number(refusal.size_bytes)), refusal.limit_bytes === null ? " bytes" : ` bytes, limit ${number(refusal.limit_bytes)}`]
          : null),
      link(here, { class: "quiet id" }, `ID ${refusal.id}`),
      el("time", { datetime: refusal.at, title: refusal.at, class: "quiet" }, `${clock(refusal.at)}, ${ago((Date.now() - at) / 1000)}`)),
    el("p", { class: "text" }, prose(sentence || "The broker gave no reason.")),
    advice ? el("p", { class: "advice" }, linked(advice)) : null,
    tail ? el("p", { class: "tail" }, tail) : null,
    el("dl", { class: "who" },
      fact("Client ID", refusal.client_id ? clientLink(refusal.client_id) : "none"),
      fact("Client library", refusal.software || "unknown"),
      fact("Address", refusal.address),
      refusal.principal ? fact("Principal", refusal.principal) : null,
      refusal.record_key ? fact("Record key", refusal.record_key) : null,
      refusal.member ? fact("Limit protects", refusal.member) : null,
      fact("Response", refusal.action === "observe" ? "forwarded (observe only)" : refusal.action === "divert" ? "delivered (oversized records diverted)" : errorText(refusal.error_code)),
      refusal.refused_by === "broker" ? fact("Refused by", "the broker") : null,
      refusal.is_loop ? fact("Retry loop", "ended by sizegate") : null),
    whose(refusal),
    el("p", { class: "copies" },
      link(explanationOf(refusal), { class: "button copy", "aria-label": `Explain refusal ${refusal.id}` }, "Explain"), " ",
      copyButton(`${refusal.at} ${refusal.text}\n${addressOf(here)}`, `refusal ${refusal.id}`))));
}

const fact = (name, value) => el("div", {}, el("dt", {}, name), el("dd", {}, value));

/** What was measured, what to do about it, and the tail in brackets: the whole text, in three paragraphs. */
function parts(text) {
  const at = Math.max(text.lastIndexOf(" [gate="), text.lastIndexOf(" [refused_by="));
  const [words, tail] = at < 0 ? [text, ""] : [text.slice(0, at), text.slice(at + 1)];
  const end = words.indexOf(". ");
  return end < 0 ? { sentence: words, advice: "", tail } : { sentence: words.slice(0, end + 1), advice: words.slice(end + 2), tail };
}

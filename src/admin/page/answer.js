// Renders the server's answer to a question, and its diagnosis of an error message.

import { address } from "./address.js";
import { copyButton } from "./copy.js";
import { el, link, linked, prose, table } from "./dom.js";
import { number, sentence } from "./words.js";

/** @typedef {{ text: string, paste: string }} Change */
/** @typedef {{ by: string, what: string, size_bytes: number, limit_bytes: number | null, source: string, outcome: string, note: string }} Check */
/** @typedef {{ step: string, state: string, text: string, command: string | null }} Step */
/** @typedef {{ gate: string, limit_bytes: number | null, source: string | null, chain: { what: string, bytes: number, role: string }[] }} Limit */

/**
 * The response of `POST /api/v1/explain`.
 * @typedef {object} Answer
 * @property {string} verdict
 * @property {boolean | null} passes
 * @property {string | null} rule
 * @property {string} action
 * @property {string} [safest]
 * @property {string[]} notes
 * @property {Change[]} changes
 * @property {Record<string, number | null> | null} record
 * @property {Record<string, number | null> | null} after_offload
 * @property {Check[]} checks
 * @property {Step[]} remedy
 * @property {Limit[]} limits
 * @property {{ what: string, grant: string | null }[]} unseen
 */

/**
 * The response of `POST /api/v1/diagnose`.
 * @typedef {object} Diagnosis
 * @property {string} verdict
 * @property {string | null} refused_by
 * @property {string} [producer_remedy]
 * @property {string} [safest]
 * @property {{ by: string, text: string, change: Change | null }[]} causes
 * @property {string[]} missing
 * @property {{ text: string }[]} [mistakes]
 * @property {{ topic: string, max_request_size: number | null }} question
 * @property {Answer | null} answer
 * @property {string} [answer_error]
 */

/** @type {Record<string, string>} */
const WHO = { client: "the client", sizegate: "sizegate", broker: "the broker", consumer: "a consumer" };
/** @type {Record<string, string>} */
const KINDS = { passes: "good", refuses: "overtext", observes: "neartext", diverts: "neartext", "may refuse": "neartext", "needs memory": "neartext" };
/** @type {Record<string, string>} */
const STATES = { change: "overtext", look: "neartext", fine: "good" };
/** @type {Record<string, string>} */
const STATE_LABELS = { change: "change required", look: "review", fine: "OK" };

/**
 * @param {string} message
 * @returns {Element}
 */
export const failed = (message) => el("p", { class: "outcome over" }, prose(sentence(message)));

/**
 * @param {Change} change
 * @returns {unknown[]}
 */
const pasted = ({ text, paste }) => [el("p", {}, prose(text)), paste ? [el("pre", {}, paste), copyButton(paste, "the change")] : null];

/**
 * @param {Diagnosis} diagnosis
 * @returns {unknown[]}
 */
export function diagnosed(diagnosis) {
  const { verdict, refused_by: party, safest, causes, missing, mistakes = [], question, answer, answer_error: error } = diagnosis;
  const { topic } = question;
  const isOpen = !party && causes.some((cause) => cause.by === "sizegate");
  // The answer has its own changes, but it assumes a producer's default limit if the message does not give the real one.
  const showsChanges = !answer || (party === "client" && !question.max_request_size);
  return [
    el("div", { class: "outcome over" },
      el("p", {}, prose(verdict)),
      diagnosis.producer_remedy ? el("p", {}, prose(diagnosis.producer_remedy)) : null,
      isOpen ? el("p", {}, link(address("refusals", { topic }), {}, `View the recent refusals${topic ? ` of ${topic}` : ""}`)) : null,
      safest && !answer ? el("p", {}, prose(safest)) : null,
      causes.length > 1 ? el("p", {}, el("strong", {}, "Possible causes:")) : null,
      el("ul", { class: causes.length > 1 ? "" : "plain" },
        causes.map(({ text, change }) => el("li", {}, el("p", {}, prose(text)), change && showsChanges ? pasted(change) : null))),
      missing.length ? el("p", {}, `The message does not give the ${missing.join(" or the ")}. Add what you know above.`) : null),
    mistakes.length && !error ? el("div", { class: "outcome near" }, mistakes.map(({ text }) => el("p", {}, text))) : null,
    error ? failed(error) : null,
    answer ? [el("h2", {}, "With the current settings"), explained(answer)] : null,
  ];
}

/**
 * Returns the colour of a verdict. Only a record that passes without a reservation is green.
 * @param {Answer} answer
 * @returns {string}
 */
function severity({ passes, checks, changes, unseen }) {
  if (passes === false) return "over";
  if (changes.length || checks.some(({ outcome }) => KINDS[outcome] === "neartext")) return "near";
  return passes && !unseen.length ? "fine" : "";
}

/**
 * @param {Answer} explanation
 * @returns {unknown[]}
 */
export function explained(explanation) {
  const { verdict, checks, remedy, limits, unseen, safest, changes, notes } = explanation;
  return [
    el("div", { class: `outcome ${severity(explanation)}` },
      el("p", {}, prose(verdict || "No sizes were entered. The effective limits are listed below.")),
      el("p", {}, explanation.rule ? `Rule “${explanation.rule}”` : "No matching rule", `, action ${explanation.action}.`),
      safest ? el("p", {}, prose(safest)) : null,
      notes.map((note) => el("p", {}, prose(note)))),
    changes.length ? el("section", { "aria-labelledby": "h-changes" }, el("h2", { id: "h-changes" }, "Changes to make"),
      el("ol", { class: "changes" }, changes.map((change) => el("li", {}, pasted(change))))) : null,
    explanation.after_offload ? el("section", { "aria-labelledby": "h-ticket" }, el("h2", { id: "h-ticket" }, "Sizes before and after offloading"), ticket(explanation)) : null,
    checks.length ? el("section", { "aria-labelledby": "h-way" }, el("h2", { id: "h-way" }, "Size checks"), way(checks)) : null,
    remedy.length ? el("section", { "aria-labelledby": "h-steps" }, el("h2", { id: "h-steps" }, "Steps to find the cause"), steps(remedy)) : null,
    el("section", { "aria-labelledby": "h-limits" }, el("h2", { id: "h-limits" }, "Effective limits"), origins(limits)),
    unseen.length ? el("section", { "aria-labelledby": "h-unseen" }, el("h2", { id: "h-unseen" }, "Information that could not be read"),
      el("ul", {}, unseen.map(({ what, grant }) => el("li", {}, prose(what), grant ? [" ", el("code", {}, grant)] : null)))) : null,
  ];
}

/** The label of each size. */
const SIZES = {
  value_bytes: "Value",
  record_bytes: "Record (encoded)",
  estimate_bytes: "Record (Java estimate)",
  uncompressed_bytes: "Batch (uncompressed)",
  batch_bytes: "Batch (wire size)",
};

/**
 * @param {Answer} answer
 * @returns {unknown}
 */
function ticket({ record, after_offload: after }) {
  const rows = Object.entries(SIZES).map(([key, words]) => ({ key, cells: [words, number(record?.[key] ?? 0), number(after?.[key] ?? 0)] }));
  return [
    el("p", { class: "facts above" }, "sizegate would store the value in the object store and send a ticket to the broker instead."),
    table("Sizes before and after offloading", ["Bytes", { label: "Original", kind: "num" }, { label: "With a ticket", kind: "num" }], rows),
  ];
}

/**
 * @param {Check[]} checks
 * @returns {unknown}
 */
function way(checks) {
  const rows = checks.map((check, i) => ({
    key: `${i} ${check.by} ${check.what}`,
    cells: [
      [el("span", { class: "name" }, prose(check.what)), el("span", { class: "quiet block" }, WHO[check.by] ?? check.by)],
      number(check.size_bytes),
      [check.limit_bytes === null ? "none" : number(check.limit_bytes), el("span", { class: "quiet block" }, prose(check.source))],
      [el("span", { class: KINDS[check.outcome] ?? "quiet" }, check.outcome), check.note ? el("span", { class: "quiet block" }, prose(check.note)) : null],
    ],
  }));
  return table("Size checks", ["Check", { label: "Size (bytes)", kind: "num" }, { label: "Limit (bytes)", kind: "num" }, { label: "Outcome", kind: "third" }], rows);
}

/**
 * @param {Step[]} remedy
 * @returns {unknown}
 */
function steps(remedy) {
  return el("ol", { class: "steps" }, remedy.map(({ step, state, text, command }) => el("li", {},
    el("p", {}, el("strong", {}, step === "side topics" ? "family members" : step), " ", el("span", { class: STATES[state] ?? "quiet" }, STATE_LABELS[state] ?? state)),
    el("p", {}, linked(text)),
    command ? el("pre", {}, command) : null)));
}

/**
 * @param {Limit[]} limits
 * @returns {unknown}
 */
function origins(limits) {
  const rows = limits.map((limit) => ({
    key: limit.gate,
    cells: [
      el("span", { class: "name" }, limit.gate),
      limit.limit_bytes === null ? (limit.source === null ? "unknown" : "none") : number(limit.limit_bytes),
      el("ul", { class: "plain" }, limit.chain.map(({ what, bytes, role }) => el("li", {}, prose(`${what}: ${number(bytes)}`), el("span", { class: "quiet" }, ` · ${role}`)))),
    ],
  }));
  return table("Effective limits and their sources", ["Gate", { label: "Limit (bytes)", kind: "num" }, { label: "Sources", kind: "grow" }], rows);
}

// The Explain tab: takes an error message or sizes, and shows who refuses the record and what to change.

import { ask, Missing } from "./ask.js";
import { copyButton } from "./copy.js";
import { el, link, linked, prose, show, table } from "./dom.js";
import { number, parseSize } from "./words.js";

export const label = "Explain";
export const title = () => "Explain";

/** Name in the question, label, hint. */
const FIELDS = [
  ["value_bytes", "Value", "Serialized size"],
  ["key_bytes", "Key", "Default: no key"],
  ["headers_bytes", "Headers", "Total of all names and values"],
  ["compressed_bytes", "Compressed batch", "Leave empty if uncompressed"],
  ["records", "Records in the batch", "Default: 1"],
  ["max_request_size", "max.request.size", "Default: the client’s default"],
];

const WHO = { client: "the client", sizegate: "sizegate", broker: "the broker", consumer: "a consumer" };
const KINDS = { passes: "good", refuses: "overtext", observes: "neartext", diverts: "neartext", "may refuse": "neartext", "needs memory": "neartext" };
const STATES = { change: "overtext", look: "neartext", fine: "good" };
const STATE_LABELS = { change: "change required", look: "review", fine: "OK" };

export function toolbar(params, choose) {
  const result = el("div", { class: "result", "aria-live": "polite" });
  const input = ([name, words, hint]) => el("p", {},
    el("label", { for: name }, words),
    el("input", { id: name, name, value: params.get(name) ?? "", inputmode: "text", autocomplete: "off", "aria-describedby": `hint-${name}` }),
    el("span", { id: `hint-${name}`, class: "hint" }, hint));
  const topics = el("datalist", { id: "topics" });
  const form = el("form", { class: "form" },
    el("p", { class: "wide" }, el("label", { for: "error" }, "Error message"),
      el("textarea", { id: "error", name: "error", rows: 3, spellcheck: "false", "aria-describedby": "hint-error" }),
      el("span", { id: "hint-error", class: "hint" }, "Optional: paste an exception, stack trace or log line. The fields below add what it lacks.")),
    el("p", { class: "wide" }, el("label", { for: "topic" }, "Topic"),
      el("input", { id: "topic", name: "topic", list: "topics", value: params.get("topic") ?? "", autocomplete: "off", spellcheck: "false", required: true }), topics),
    FIELDS.map(input),
    input(["client", "Client", "Such as librdkafka or connect. Default: java"]),
    el("p", { class: "wide" }, el("button", { type: "submit", class: "primary" }, "Explain"),
      el("span", { class: "hint beside" }, "Enter sizes such as 70000, 64KiB or 1.5 MiB.")));
  form.elements.error.addEventListener("input", () => {
    form.elements.topic.required = !form.elements.error.value.trim();
  });
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const question = read(form);
    if (!question) return;
    choose(Object.fromEntries(["topic", "client", ...FIELDS.map(([name]) => name)].map((name) => [name, form.elements[name].value.trim() || null])));
    show(result, el("p", { class: "quiet" }, "Checking…"));
    const error = form.elements.error.value.trim();
    show(result, await (error ? diagnose(error, question) : answer(question)));
  });
  ask.path("/api/v1/topics").then((response) => {
    if (!(response instanceof Error)) show(topics, response.topics.map(({ topic }) => el("option", { value: topic })));
  });
  return el("div", {},
    el("p", { class: "facts above" }, "Check whether the client, sizegate or the broker would refuse a record of a given size. No record is produced."),
    form, result);
}

/** Returns the message for a failed request. The server answers 404 for a topic that does not exist. */
const failure = (error, topic) => el("p", { class: "outcome over" }, error instanceof Missing ? `The cluster has no topic ${topic}.` : prose(error.message));

const answer = (question) => ask.post("/api/v1/explain", question).then(explained, (error) => failure(error, question.topic));

const askAbout = ({ question, producer }, basis) => ask.post(`/api/v1/explain?producer=${encodeURIComponent(JSON.stringify(producer))}`, { ...question, basis });

/** Answers a diagnosis of `error`. If the given size passes, but the message's own sizes are still refused, it answers for those. */
async function answerDiagnosis(found, error, { topic, client, max_request_size, ...sizes }) {
  if (found.missing.includes("exact size")) return askAbout(found, "lower_bound");
  const explanation = await askAbout(found);
  if (!explanation.passes || !Object.keys(sizes).length || found.refused_by === "client") return explanation;
  const own = await ask.post("/api/v1/diagnose", { error, question: { topic, client, max_request_size } });
  if (!own.is_answerable) return askAbout(found, "alone");
  const refused = await askAbout(own, "refused_batch");
  return refused.passes ? explanation : refused;
}

/** Shows the meaning of an error message and, if it has enough facts, the complete answer. */
async function diagnose(error, question) {
  const found = await ask.post("/api/v1/diagnose", { error, question }).catch((failed) => failed);
  if (found instanceof Error) return failure(found, question.topic);
  const { topic } = found.question;
  const isOpen = !found.refused_by && found.causes.some((cause) => cause.by === "sizegate");
  return [
    el("div", { class: "outcome over" },
      el("p", {}, prose(found.verdict)),
      isOpen ? el("p", {}, link(`refusals${topic ? `?topic=${encodeURIComponent(topic)}` : ""}`, {}, `View the recent refusals${topic ? ` of ${topic}` : ""}`)) : null,
      found.safest && !found.is_answerable ? el("p", {}, prose(found.safest)) : null,
      found.causes.length > 1 ? el("p", {}, el("strong", {}, "Possible causes:")) : null,
      el("ul", { class: found.causes.length > 1 ? "" : "plain" }, found.causes.map(({ text, change }) => el("li", {}, el("p", {}, prose(text)), change && (!found.is_answerable || (found.refused_by === "client" && !found.question.max_request_size)) ? pasted(change) : null))),
      found.missing.length ? el("p", {}, `The message does not give the ${found.missing.join(" or the ")}. Add what you know above.`) : null),
    found.is_answerable ? await answerDiagnosis(found, error, question).then(explained, (failed) => failure(failed, topic)) : null,
  ];
}

const pasted = ({ text, paste }) => [el("p", {}, prose(text)), paste ? [el("pre", {}, paste), copyButton(paste, "the change")] : null];

/** There is nothing to keep up to date below the form. */
export const body = () => [];

/** The question, or null after saying which field is wrong. */
function read(form) {
  const question = { topic: form.elements.topic.value.trim() };
  if (form.elements.client.value.trim()) question.client = form.elements.client.value.trim();
  let wrong = null;
  for (const [name] of FIELDS) {
    const field = form.elements[name];
    const text = field.value.trim();
    const bytes = text ? parseSize(text) : null;
    const isWrong = Number.isNaN(bytes);
    const hint = document.getElementById(`hint-${name}`);
    field.setAttribute("aria-invalid", String(isWrong));
    hint.className = isWrong ? "wrong" : "hint";
    hint.textContent = isWrong ? "Enter a size, such as 70000, 64KiB or 1.5 MiB" : FIELDS.find(([known]) => known === name)[2];
    if (isWrong) wrong ??= field;
    else if (bytes !== null) question[name] = bytes;
  }
  wrong?.focus();
  return wrong ? null : question;
}

function explained(explanation) {
  const { verdict, checks, remedy, limits, unseen, passes, safest, changes = [], notes = [] } = explanation;
  return [
    el("div", { class: passes === false ? "outcome over" : "outcome" },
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

/** The name of a size, and what it is. */
const SIZES = {
  value_bytes: "Value",
  record_bytes: "Record (encoded)",
  estimate_bytes: "Record (Java estimate)",
  uncompressed_bytes: "Batch (uncompressed)",
  batch_bytes: "Batch (wire size)",
};

function ticket({ record, after_offload: after }) {
  const rows = Object.entries(SIZES).map(([key, words]) => ({ key, cells: [words, number(record[key] ?? 0), number(after[key] ?? 0)] }));
  return [
    el("p", { class: "facts above" }, "sizegate would store the value in the object store and send a ticket to the broker instead."),
    table("Sizes before and after offloading", ["Bytes", { label: "Original", kind: "num" }, { label: "With a ticket", kind: "num" }], rows),
  ];
}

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

function steps(remedy) {
  return el("ol", { class: "steps" }, remedy.map(({ step, state, text, command }) => el("li", {},
    el("p", {}, el("strong", {}, step === "side topics" ? "family members" : step), " ", el("span", { class: STATES[state] ?? "quiet" }, STATE_LABELS[state] ?? state)),
    el("p", {}, linked(text)),
    command ? el("pre", {}, command) : null)));
}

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

// "Explain": sizes are typed; everyone on the record's way says what would become of it, and who refuses first.

import { ask, Missing } from "./ask.js";
import { el, linked, prose, show, table } from "./dom.js";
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
  ["max_request_size", "max.request.size", "Default: 1 MiB"],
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
    el("p", { class: "wide" }, el("label", { for: "topic" }, "Topic"),
      el("input", { id: "topic", name: "topic", list: "topics", value: params.get("topic") ?? "", autocomplete: "off", spellcheck: "false", required: true }), topics),
    FIELDS.map(input),
    el("p", { class: "wide" }, el("button", { type: "submit", class: "primary" }, "Explain"),
      el("span", { class: "hint beside" }, "Enter sizes such as 70000, 64KiB or 1.5 MiB.")));
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const question = read(form);
    if (!question) return;
    choose(Object.fromEntries(["topic", ...FIELDS.map(([name]) => name)].map((name) => [name, form.elements[name].value.trim() || null])));
    show(result, el("p", { class: "quiet" }, "Checking…"));
    try {
      show(result, explained(await ask.post("/api/v1/explain", question)));
    } catch (error) {
      show(result, el("p", { class: "outcome over" }, error instanceof Missing ? "This version of sizegate does not support Explain." : prose(error.message)));
    }
  });
  ask.path("/api/v1/topics").then((response) => {
    if (!(response instanceof Error)) show(topics, response.topics.map(({ topic }) => el("option", { value: topic })));
  });
  return el("div", {},
    el("p", { class: "facts above" }, "Check whether the client, sizegate or the broker would refuse a record of a given size. No record is produced."),
    form, result);
}

/** There is nothing to keep up to date below the form. */
export const body = () => [];

/** The question, or null after saying which field is wrong. */
function read(form) {
  const question = { topic: form.elements.topic.value.trim() };
  let wrong = null;
  for (const [name] of FIELDS) {
    const field = form.elements[name];
    const text = field.value.trim();
    const bytes = text ? parseSize(text) : null;
    const isWrong = Number.isNaN(bytes);
    const hint = document.getElementById(`hint-${name}`);
    field.setAttribute("aria-invalid", String(isWrong));
    hint.className = isWrong ? "wrong" : "hint";
    hint.textContent = isWrong ? "Enter a size, such as 70000 or 64KiB" : FIELDS.find(([known]) => known === name)[2];
    if (isWrong) wrong ??= field;
    else if (bytes !== null) question[name] = bytes;
  }
  wrong?.focus();
  return wrong ? null : question;
}

function explained(explanation) {
  const { verdict, checks, remedy, limits, unseen, passes } = explanation;
  return [
    el("div", { class: passes === false ? "outcome over" : "outcome" },
      el("p", {}, prose(verdict || "No sizes were entered. The effective limits are listed below.")),
      el("p", {}, explanation.rule ? `Rule “${explanation.rule}”` : "No matching rule", `, action ${explanation.action}.`),
      explanation.rules_for_some_clients?.length ? el("p", {}, `Client-specific rules were not evaluated: ${explanation.rules_for_some_clients.join(", ")}.`) : null),
    explanation.after_offload ? el("section", { "aria-labelledby": "h-ticket" }, el("h2", { id: "h-ticket" }, "Sizes before and after offloading"), ticket(explanation)) : null,
    checks.length ? el("section", { "aria-labelledby": "h-way" }, el("h2", { id: "h-way" }, "Size checks"), way(checks)) : null,
    remedy.length ? el("section", { "aria-labelledby": "h-steps" }, el("h2", { id: "h-steps" }, "Recommended steps"), steps(remedy)) : null,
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
    el("p", {}, el("strong", {}, step), " ", el("span", { class: STATES[state] ?? "quiet" }, STATE_LABELS[state] ?? state)),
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

// The Explain tab: takes an error message or sizes, and shows who refuses the record and what to change.
//
// Invariant: an answer is shown only while the form and the address both hold its question.

import { diagnosed, explained, failed } from "./answer.js";
import { Failure } from "./ask.js";
import { el } from "./dom.js";
import { failedBatches, isOpen } from "./failures.js";
import { values } from "./fields.js";
import { markFields, questionForm, send } from "./question.js";

export const label = "Explain";
/** @returns {string} */
export const title = () => "Explain";
/**
 * Returns the open failures of the question's topic, or else of its client, on any replica. The answer comes from only one.
 * @param {{ state: { failures: import("./failures.js").Failure[], isStatusStale: boolean } }} data
 * @param {{ params: URLSearchParams }} place
 * @returns {Element | null}
 */
export function body({ state }, { params }) {
  const topic = params.get("topic") || tab.pastedTopic;
  const client = params.get("client_id");
  if (!topic && !client) return null;
  return failedBatches(state, (failure) => isOpen(failure) && (topic ? failure.topic === topic : failure.client_id === client));
}

/**
 * The tab's elements, the question in the address, and the topic that its error message names.
 * @type {{ form: Element, status: Element, result: Element, asked: Record<string, string> | null, pastedTopic?: string }}
 */
let tab;

/**
 * @param {{ submit: (choices: Record<string, string>) => void }} navigation
 * @returns {Element}
 */
export function toolbar({ submit }) {
  const status = el("span", { class: "hint beside", role: "status" });
  const form = questionForm(status);
  tab = { form, status, result: el("section", { class: "result", "aria-label": "Answer", tabindex: -1 }), asked: null };
  form.addEventListener("input", showState);
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    submit(values(form));
  });
  return el("div", {},
    el("p", { class: "facts above" }, "Check whether the client, sizegate or the broker would refuse a record of a given size. No record is produced."),
    form, tab.result);
}

/** @returns {boolean} */
const isEdited = () => tab.asked !== null && JSON.stringify(values(tab.form)) !== JSON.stringify(tab.asked);

/** @returns {void} */
function showState() {
  tab.result.classList.toggle("outdated", isEdited());
  const waiting = tab.result.hasAttribute("aria-busy") ? "Checking…" : "";
  tab.status.textContent = isEdited() ? "The form has changed. Select Explain for a new answer." : waiting;
}

/**
 * @param {string | undefined} topic
 * @returns {void}
 */
function showPastedTopic(topic) {
  tab.pastedTopic = topic;
  tab.result.dispatchEvent(new Event("repaint", { bubbles: true }));
}

/**
 * Answers the question in the address, which the form already shows.
 * @param {{ isSubmitted: boolean }} arrival
 * @returns {Promise<Element | null>} The answer or the wrong field, if the reader is waiting for it.
 */
export async function follow({ isSubmitted }) {
  const { form, result } = tab;
  const question = values(form);
  const asked = isSubmitted || question.topic || question.error ? question : null;
  tab.asked = asked;
  showPastedTopic(undefined);
  markFields(form, null);
  result.replaceChildren();
  result.ariaBusy = asked && "true";
  showState();
  if (!asked) return null;
  const response = await send(asked);
  if (tab.asked !== asked) return null;
  result.ariaBusy = null;
  showState();
  showPastedTopic(response.question?.topic);
  const wrong = isEdited() ? null : markFields(form, response);
  if (wrong) return wrong;
  const content = response instanceof Failure ? failed(response.message) : asked.error ? diagnosed(response) : explained(response);
  result.append(el("div", {}, content));
  // A link that names only a topic leads to the form.
  return !isEdited() && (isSubmitted || response.verdict !== "") ? result : null;
}

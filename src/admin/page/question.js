// The form of the Explain tab. It sends what was typed, and the server reads and validates it.

import { address } from "./address.js";
import { Failure, get, post } from "./ask.js";
import { el, prose, show } from "./dom.js";
import { input, labelled, select } from "./fields.js";
import { softwareOf } from "./library.js";
import { sentence } from "./words.js";

/** The name, label and hint of each of the record's fields. */
const RECORD = /** @type {const} */ ([
  ["value_bytes", "Value size", "Such as 70000, 64KiB or 1.5 MiB"],
  ["key_bytes", "Key size", "Default: no key"],
  ["headers_bytes", "Headers size", "Total of all names and values"],
  ["compressed_bytes", "Compressed batch size", "Leave empty if uncompressed"],
  ["records", "Records in the batch", "Default: 1"],
]);

/** The values of the list "Idempotence". The server rejects any other that an address has. */
const IDEMPOTENT = new Map([["", null], ["true", true], ["false", false]]);

/**
 * @param {string} legend
 * @param {unknown[]} fields
 * @returns {Element}
 */
const group = (legend, ...fields) => el("fieldset", {}, el("legend", {}, legend), fields);

/**
 * @param {Element} status The place for a few words on the answer's state.
 * @returns {Element}
 */
export function questionForm(status) {
  const topics = el("datalist", { id: "topics" });
  get("topics").then((/** @type {{ topics?: { topic: string }[] }} */ response) =>
    show(topics, response.topics?.map(({ topic }) => el("option", { value: topic }))));
  const clients = document.body.dataset.clients?.split(" ") ?? [];
  return el("form", { class: "form" },
    labelled("Error message", el("textarea", { id: "error", name: "error", rows: 3, spellcheck: "false" }),
      { hint: "Optional: paste an exception, stack trace or log line. The fields below add what it lacks.", isWide: true }),
    labelled("Topic", input("topic", { list: "topics" }), { isWide: true }), topics,
    group("Record", RECORD.map(([name, label, hint]) => labelled(label, input(name), { hint }))),
    group("Producer",
      labelled("Client library", select("client", { "": "Automatic", ...Object.fromEntries(clients.map((name) => [name, name])) }),
        { hint: "From the error, the software or the client ID, otherwise java" }),
      labelled("Idempotence", select("idempotent", { "": "Default", true: "On", false: "Off" }), { hint: "Decides whether a record can be diverted" }),
      labelled("max.request.size", input("max_request_size"), { hint: "Or the library’s equivalent" }),
      labelled("Client ID", input("client_id"), { hint: "The producer’s client.id" }),
      labelled("Principal", input("principal"), { hint: "For rules that name users" }),
      labelled("Software", input("software"), { hint: "Name/version, such as librdkafka/2.0.2" })),
    el("p", { class: "wide" }, el("button", { type: "submit", class: "primary" }, "Explain"), status));
}

/**
 * Sends the form's values to `diagnose` if they include an error message, and otherwise to `explain`.
 * @param {Record<string, string>} fields
 * @returns {Promise<any>} The response's JSON, or a `Failure`.
 */
export async function send({ error, topic, idempotent, principal, software, ...rest }) {
  const question = { topic, ...Object.fromEntries(Object.entries(rest).filter(([, value]) => value)) };
  // The server knows only the clients of its own replica.
  const seen = rest.client_id && !error && !software && !rest.client ? await softwareOf(rest.client_id, topic ?? "") : null;
  const producer = JSON.stringify({ idempotent: IDEMPOTENT.has(idempotent) ? IDEMPOTENT.get(idempotent) : idempotent, principal: principal || null, software: software || seen });
  if (error) return post(address("diagnose", { producer }), { error, question });
  const answer = await post(address("explain", { producer }), question);
  if (seen) answer.notes?.push(`This answer is for ${seen}, because a client with this ID has connected with it.`);
  return answer;
}

/**
 * Shows a failure, or a diagnosis's mistakes, at the fields that they blame. Clears the previous marks.
 * @param {Element} form
 * @param {Failure | { mistakes?: { field: string, text: string }[] } | null} response
 * @returns {Element | null} The field that a failure blames.
 */
export function markFields(form, response) {
  for (const note of form.querySelectorAll(".wrong")) note.remove();
  for (const field of form.querySelectorAll("[aria-invalid]")) {
    for (const name of ["aria-invalid", "aria-errormessage"]) field.removeAttribute(name);
  }
  if (response instanceof Failure) return response.field ? mark(form, response.field, response.message) : null;
  for (const { field, text } of response?.mistakes ?? []) mark(form, field, text);
  return null;
}

/**
 * @param {Element} form
 * @param {string} name
 * @param {string} text
 * @returns {Element | null} The field, if the form has it.
 */
function mark(form, name, text) {
  const field = form.querySelector(`#${CSS.escape(name)}`);
  if (!field) return null;
  const label = form.querySelector(`label[for=${field.id}]`)?.textContent ?? "";
  const message = text.startsWith(field.id) ? label + text.slice(field.id.length) : text;
  field.setAttribute("aria-invalid", "true");
  field.setAttribute("aria-errormessage", `wrong-${name}`);
  field.after(el("span", { id: `wrong-${name}`, class: "wrong", role: "alert" }, prose(sentence(message))));
  return field;
}

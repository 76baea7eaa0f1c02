// Labelled inputs. Each is named after the parameter of the address that holds its value.

import { el } from "./dom.js";

/** @typedef {HTMLInputElement | HTMLSelectElement | HTMLTextAreaElement} Field */

/**
 * @param {string} name
 * @param {Record<string, unknown>} [attributes]
 * @returns {Element}
 */
export const input = (name, attributes) => el("input", { id: name, name, autocomplete: "off", spellcheck: "false", ...attributes });

/**
 * @param {string} name
 * @param {Record<string, string>} options The label of each value.
 * @returns {Element}
 */
export const select = (name, options) =>
  el("select", { id: name, name }, Object.entries(options).map(([value, text]) => el("option", { value }, text)));

/**
 * @param {string} label
 * @param {Element} field
 * @param {{ hint?: string, isWide?: boolean }} [options]
 * @returns {Element}
 */
export function labelled(label, field, { hint, isWide } = {}) {
  if (hint) field.setAttribute("aria-describedby", `hint-${field.id}`);
  return el("p", { class: isWide ? "wide" : null },
    el("label", { for: field.id }, label), field, hint ? el("span", { id: `hint-${field.id}`, class: "hint" }, hint) : null);
}

/**
 * @param {Element} parent
 * @returns {Field[]}
 */
const fieldsOf = (parent) => [.../** @type {NodeListOf<Field>} */ (parent.querySelectorAll("[name]"))];

/**
 * Returns the value of each field, by name.
 * @param {Element} parent
 * @returns {Record<string, string>}
 */
export const values = (parent) => Object.fromEntries(fieldsOf(parent).map(({ name, value }) => [name, value.trim()]));

/**
 * Gives each field the value that the address has for it. A list gains the option if it lacks it, so that nothing is hidden.
 * @param {Element} parent
 * @param {URLSearchParams} params
 * @returns {void}
 */
export function fill(parent, params) {
  for (const field of fieldsOf(parent)) {
    const value = params.get(field.name) ?? "";
    if (field instanceof HTMLSelectElement && ![...field.options].some((option) => option.value === value)) field.add(new Option(value));
    field.value = value;
  }
}

/**
 * Returns the filters of a list. Changing one also drops the other parameters, such as the page.
 * @param {string} label
 * @param {(choices: Record<string, string>) => void} choose
 * @param {Element[]} fields
 * @returns {Element}
 */
export function filters(label, choose, ...fields) {
  const bar = el("div", { class: "toolbar", role: "search", "aria-label": label }, fields);
  bar.addEventListener("input", () => choose(values(bar)));
  // The alerts can push the result off the screen, but a field must not move while the reader types.
  bar.addEventListener("keydown", (/** @type {Event} */ event) => {
    if (event instanceof KeyboardEvent && event.key === "Enter") bar.scrollIntoView();
  });
  return bar;
}

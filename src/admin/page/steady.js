// Keeps the refusal that is being read in its place while newer ones arrive.

import { el } from "./dom.js";
import { count } from "./words.js";

/** @typedef {{ id: string }} Refusal */

/**
 * The refusals last shown in the most recent lists, by key.
 * @type {Map<string, Refusal[]>}
 */
const lists = new Map();
const MAX_LISTS = 10;
/** The height of a card's heading and first line. A list that shows less is not being read. */
const READABLE_PX = 80;

/**
 * @param {string} key
 * @returns {Element | undefined}
 */
const listOf = (key) => [...document.querySelectorAll("ol.refusals")].find((list) => list.getAttribute("data-key") === key);

/**
 * @param {Element} node
 * @returns {boolean}
 */
const isReached = (node) => node.getBoundingClientRect().top < innerHeight - READABLE_PX;

/**
 * Returns `refusals`, or the earlier ones if the reader has reached the list with this key, or is
 * returning to it.
 * @param {Refusal[]} refusals
 * @param {string} key
 * @returns {Refusal[]}
 */
export function steady(refusals, key) {
  const list = listOf(key);
  const isReading = list ? isReached(list) : history.state?.top > 0;
  const earlier = lists.get(key);
  const shown = isReading && earlier?.length ? earlier : refusals;
  lists.delete(key);
  lists.set(key, shown);
  if (lists.size > MAX_LISTS) lists.delete([...lists.keys()][0] ?? "");
  return shown;
}

/**
 * Returns a button for those of `refusals` that the list with this key is holding back, if any.
 * @param {Refusal[]} refusals
 * @param {string} key
 * @returns {Element | null}
 */
export function newerButton(refusals, key) {
  const shown = new Set(lists.get(key)?.map(({ id }) => id));
  const newer = refusals.filter(({ id }) => !shown.has(id));
  if (!newer.length) return null;
  const button = el("button", { type: "button", class: "copy", "data-key": key }, `Show ${count(newer.length, "newer refusal")}`);
  button.addEventListener("click", () => {
    lists.delete(key);
    button.dispatchEvent(new Event("repaint", { bubbles: true }));
    listOf(key)?.querySelector("article")?.focus();
  });
  return el("p", { class: "above", "data-key": "newer" }, button);
}

/**
 * Updates the page, and then scrolls the first card on the screen back to its place. The browser's
 * own anchoring would hold the content above that card instead. A page that the reader has not
 * scrolled stays at its top.
 * @param {() => void} update
 * @returns {void}
 */
export function keepCardInPlace(update) {
  const card = [...document.querySelectorAll("ol.refusals > li")].find((node) => node.getBoundingClientRect().bottom > 0);
  const top = card && scrollY > 0 && isReached(card) ? card.getBoundingClientRect().top : null;
  update();
  if (top !== null && card?.isConnected) scrollBy(0, card.getBoundingClientRect().top - top);
}

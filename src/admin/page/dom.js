// Builds and updates elements. Invariant: words from elsewhere become text nodes or attribute values, never markup;
// no attribute that could run anything is ever set.

import { morphChildren } from "./morph.js";

const SVG = "http://www.w3.org/2000/svg";
const SVG_TAGS = new Set(["svg", "g", "rect", "line", "text", "path"]);
/** What may be set: nothing that runs (`on…`), nothing that restyles, and links only by `link` below. */
const ATTRIBUTES = /^(aria-[a-z]+|class|colspan|data-[a-z]+|datetime|dy?|for|height|id|lang|max|min|name|open|placeholder|preserveaspectratio|role|rows|rx|scope|tabindex|text-anchor|title|type|value|viewbox|width|x[12]?|y[12]?|autocomplete|spellcheck|list|hidden)$/i;

/** An element. `attributes` with a null or false value are left out; children may be nested arrays, nodes, words. */
export function el(tag, attributes, ...children) {
  const node = SVG_TAGS.has(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === null || value === undefined || value === false) continue;
    if (!ATTRIBUTES.test(name)) throw new Error(`attribute ${name}`);
    node.setAttribute(name, value === true ? "" : String(value));
  }
  node.append(...flat(children));
  return node;
}

/** A link to another view of this page. */
export function link(hash, attributes, ...children) {
  const node = el("a", attributes, ...children);
  node.setAttribute("href", `#/${hash.replace(/^\/+/, "")}`);
  return node;
}

/**
 * Returns a link to a topic's page, which shows the topic's name and then `more`.
 * @param {string} name
 * @param {Record<string, unknown>} [attributes]
 * @param {unknown[]} more
 * @returns {Element}
 */
export const topicLink = (name, attributes, ...more) => link(`topics/${encodeURIComponent(name)}`, attributes, name, ...more);

/**
 * Returns a link to the alerts.
 * @param {Record<string, unknown>} attributes
 * @param {string} words
 * @returns {Element}
 */
export const alertLink = (attributes, words) => link("topics?at=alerts", attributes, words);

/** Renders a message from the server. Spans in backticks become code, and `plain` renders the rest. */
export function prose(text, plain = (part) => part) {
  return text.split(/`([^`\n]+)`/).map((part, i) => (i % 2 === 0 ? plain(part) : el("code", {}, part)));
}

/** Text whose http(s) addresses can be followed; only for texts that the configuration wrote. */
export const linked = (text) => prose(text, withLinks);

function withLinks(text) {
  return text.split(/(https?:\/\/[^\s"'<>\])]+[^\s"'<>\]).,;:])/).map((part, i) => {
    if (i % 2 === 0) return part;
    const node = el("a", {}, part);
    node.setAttribute("href", part);
    node.setAttribute("rel", "noopener noreferrer");
    return node;
  });
}

function flat(children) {
  return children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);
}

/** Makes `parent` show `children`, touching only what differs: focus, selection and open details stay. */
export function show(parent, ...children) {
  const next = document.createDocumentFragment();
  next.append(...flat(children));
  morphChildren(parent, next);
}

/** Matches a name that is too long for a table column. Only cells that contain one may break inside a word. */
const LONG_NAME = /\S{41}/;

function hasLongName(node) {
  return node.nodeType === Node.TEXT_NODE ? LONG_NAME.test(node.data) : [...node.childNodes].some(hasLongName);
}

/** The number of columns that fit side by side on a tablet. */
const MAX_NARROW_COLUMNS = 6;

/** A table that stays one for screen readers when narrow screens lay its rows out as cards. A dense row has two lines on a tablet. */
export function table(caption, heads, rows, { isDense = heads.length > MAX_NARROW_COLUMNS } = {}) {
  const labels = heads.map((head) => (typeof head === "string" ? { label: head } : head));
  const cell = (content, i) => {
    const { label, kind } = labels[i];
    const tag = i === 0 ? "th" : "td";
    const attributes = i === 0 ? { scope: "row", role: "rowheader" } : { role: "cell" };
    const inner = el("div", {}, content);
    inner.classList.toggle("long", hasLongName(inner));
    return el(tag, { ...attributes, class: kind, "data-label": label }, inner);
  };
  return el("div", { class: isDense ? "table dense" : "table" }, el("table", { role: "table" },
    el("caption", { class: "hidden" }, caption),
    el("thead", { role: "rowgroup" }, el("tr", { role: "row" },
      labels.map(({ label, kind }) => el("th", { scope: "col", role: "columnheader", class: kind }, label)))),
    el("tbody", { role: "rowgroup" }, rows.map(({ key, cells }) =>
      el("tr", { role: "row", "data-key": key }, cells.map(cell))))));
}

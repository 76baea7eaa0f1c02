// The address, which holds every choice of the reader (`#/topics?q=orders`), and the reader's position at each address in the history.

/**
 * @typedef {object} Place
 * @property {string} section
 * @property {string} name The topic or refusal within the section, or an empty string.
 * @property {URLSearchParams} params
 */

/**
 * @typedef {object} Position
 * @property {number} top The scroll offset.
 * @property {string | null} key The identity of the link that has the focus.
 * @property {number} [offset] The link's distance from the top of the screen.
 * @property {number} nth The link's index among the view's links with that identity.
 */

/** Browsers limit how often a page may change its history, so a position is saved only once scrolling has stopped. */
const SCROLL_PAUSE_MS = 150;

/** @returns {Place} */
export function place() {
  const [, path = "", query = ""] = /^#?\/?([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  const [section = "", ...rest] = path.split("/").filter(Boolean);
  let name = "";
  try {
    name = decodeURIComponent(rest.join("/"));
  } catch {
    // A mangled address names nothing.
  }
  return { section, name, params: new URLSearchParams(query) };
}

/**
 * Returns the address of a view without its `#/`. Empty choices are left out.
 * @param {string} path
 * @param {Record<string, string | number | null | undefined>} choices
 * @returns {string}
 */
export function address(path, choices) {
  const query = new URLSearchParams(Object.entries(choices).filter(([, value]) => value).map(([key, value]) => [key, String(value)]));
  return query.size ? `${path}?${query}` : path;
}

/**
 * Returns a link's identity: its target, or its key if the target changes with the data.
 * @param {Element | null} link
 * @returns {string | null}
 */
const keyOf = (link) => link?.getAttribute("data-key") ?? link?.getAttribute("href") ?? null;

/**
 * @param {string | null} key
 * @returns {HTMLAnchorElement[]}
 */
const linksWith = (key) => [...document.querySelectorAll("a")].filter((link) => keyOf(link) === key && !link.closest("header, [hidden]"));

let timer = 0;
/** The address of the view on screen. The browser changes `location` a moment before it tells the page. */
let shownHash = "";

/**
 * Changes the address of the view on screen, without a new entry in the history.
 * @param {string} hash
 * @returns {void}
 */
export function replaceAddress(hash) {
  history.replaceState(history.state, "", hash);
  shownHash = location.hash;
}

/**
 * Stores the reader's position in the current entry of the history, which a reload also keeps.
 * @returns {void}
 */
export function savePosition() {
  clearTimeout(timer);
  if (location.hash !== shownHash) return;
  const key = keyOf(document.activeElement);
  const nth = linksWith(key).findIndex((link) => link === document.activeElement);
  history.replaceState({ top: scrollY, key, nth, offset: linksWith(key)[nth]?.getBoundingClientRect().top }, "");
}

/**
 * Marks the current entry as the one on screen. Returns the position at which the reader left it, or null if it is new.
 * @returns {Position | null}
 */
export function arrive() {
  clearTimeout(timer);
  shownHash = location.hash;
  return history.state;
}

/**
 * @param {Position} position
 * @returns {void}
 */
export function restorePosition({ top, key, nth, offset }) {
  const link = linksWith(key)[nth];
  link?.focus({ preventScroll: true });
  // The content above the link may have grown.
  if (link && offset !== undefined) scrollBy(0, link.getBoundingClientRect().top - offset);
  else scrollTo(0, top);
}

// The browser would restore the position before the view has its data.
history.scrollRestoration = "manual";
addEventListener("scroll", () => {
  clearTimeout(timer);
  // A view that is still loading is too short for its position.
  if (!document.querySelector("[aria-busy=true]")) timer = setTimeout(savePosition, SCROLL_PAUSE_MS);
});
addEventListener("click", savePosition);

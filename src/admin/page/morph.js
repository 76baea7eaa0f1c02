// Updates the document in place, so that the focus, the selection and open details outlive a refresh.

/**
 * Returns what a node has in common with its earlier version. Nodes with the same identity are matched in order.
 * @param {Node} node
 * @returns {string}
 */
function identity(node) {
  const key = node instanceof Element ? node.getAttribute("data-key") ?? node.getAttribute("aria-labelledby") : null;
  return `${node.nodeName} ${key ?? ""}`;
}

/**
 * Returns whether a node holds the focus or an end of the selection. Moving or removing the node would drop them.
 * @param {Node} node
 * @returns {boolean}
 */
function isInUse(node) {
  const selection = getSelection();
  const ends = selection && !selection.isCollapsed ? [selection.anchorNode, selection.focusNode] : [];
  return [document.activeElement, ...ends].some((used) => node.contains(used));
}

/**
 * Gives `old` the children of `next`, and reuses those that it already has. If `old` has the attribute `data-retains`, a child
 * that is in use stays at the end even if `next` lacks it.
 * @param {Element} old
 * @param {Node} next
 * @returns {void}
 */
export function morphChildren(old, next) {
  const unmatched = Map.groupBy(old.childNodes, identity);
  const children = [...next.childNodes].map((child) => {
    const match = unmatched.get(identity(child))?.shift();
    if (match) morph(match, child);
    return match ?? child;
  });
  for (const child of [...unmatched.values()].flat()) {
    if (!old.hasAttribute("data-retains") || !isInUse(child)) child.remove();
  }
  let here = old.firstChild;
  for (const child of children) {
    // A child that is in use stays where it is. The ones that it skips are moved behind it when their turn comes.
    const isAhead = here && child.parentNode === old && here.compareDocumentPosition(child) & Node.DOCUMENT_POSITION_FOLLOWING;
    if (child === here || (isAhead && isInUse(child))) here = child.nextSibling;
    else old.insertBefore(child, here);
  }
}

/**
 * @param {Node} old
 * @param {Node} next A node with the same identity.
 * @returns {void}
 */
function morph(old, next) {
  if (old instanceof Text) replaceText(old, next.nodeValue ?? "");
  if (!(old instanceof Element && next instanceof Element)) return;
  for (const { name } of [...old.attributes]) {
    if (name !== "open" && !next.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (name !== "open" && old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  morphChildren(old, next);
}

/**
 * Replaces only the part of a text that differs, such as an age, so that a selection in the rest stays.
 * @param {Text} node
 * @param {string} text
 * @returns {void}
 */
function replaceText(node, text) {
  const old = node.data;
  if (old === text) return;
  const shorter = Math.min(old.length, text.length);
  let start = 0;
  while (start < shorter && old[start] === text[start]) start++;
  let end = 0;
  while (end < shorter - start && old.at(-1 - end) === text.at(-1 - end)) end++;
  node.replaceData(start, old.length - start - end, text.slice(start, text.length - end));
}

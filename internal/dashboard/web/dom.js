// Elements are made here and nowhere else. What users wrote becomes text or an attribute's value, never markup.
// Text reaches the page only through h and show, which make its control characters visible.

import { reconcile } from "./reconcile.js";

const drawn = new Set(["svg", "rect", "path", "title"]);

// These attributes are shown or read aloud.
const labels = new Set(["title", "aria-label"]);

/**
 * visible replaces the characters that hide or reorder text, as the picket command does: ESC becomes ^[, and U+202E becomes U+FFFD.
 * @param {unknown} text
 */
export function visible(text) {
  return String(text).replaceAll(/(?![\n\t])[\p{Cc}\p{Bidi_Control}]/gu, (c) => (c <= "\x7f" ? `^${String.fromCharCode(c.charCodeAt(0) ^ 0x40)}` : "\ufffd"));
}

/** @param {unknown[]} children */
function nodesOf(children) {
  return children.flat(9).map((c) => {
    if (c === false || c == null) return document.createComment(""); // when the child appears, its siblings keep their positions
    return c instanceof Node ? c : document.createTextNode(visible(c));
  });
}

/**
 * h creates an element. Attributes that are false, null or undefined are omitted, and such children are not shown.
 * @template {string} Tag
 * @param {Tag} tag
 * @param {Record<string, unknown>} [attributes]
 * @param {...unknown} children
 * @returns {Tag extends keyof HTMLElementTagNameMap ? HTMLElementTagNameMap[Tag] : Element}
 */
export function h(tag, attributes, ...children) {
  const e = drawn.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === true) e.setAttribute(name, "");
    else if (value !== false && value != null) e.setAttribute(name, labels.has(name) ? visible(value) : value);
  }
  e.append(...nodesOf(children));
  return e;
}

// show makes the children of an element like the given ones. Those that are alike stay, with their focus and scroll position.
export function show(parent, ...children) {
  reconcile(parent, nodesOf(children));
}

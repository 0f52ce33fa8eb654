// Elements are made here and nowhere else. What users wrote becomes text or an attribute's value, never markup.

const drawn = new Set(["svg", "rect", "path", "title"]);

/**
 * h creates an element. Attributes that are false, null or undefined are omitted, as are such children.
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
    else if (value !== false && value != null) e.setAttribute(name, value);
  }
  e.append(...children.flat(9).filter((c) => c !== false && c != null));
  return e;
}

// show makes the children of an element like the given ones. Those that are alike stay, with their focus and scroll position.
export function show(parent, ...children) {
  const wanted = children.flat(9).filter((c) => c !== false && c != null).map((c) => (c instanceof Node ? c : document.createTextNode(c)));
  alike(parent, wanted);
}

function alike(parent, wanted) {
  const present = [...parent.childNodes];
  wanted.forEach((b, i) => {
    const a = present[i];
    if (!a) parent.append(b);
    else if (a !== b) become(a, b);
  });
  present.slice(wanted.length).forEach((a) => a.remove());
}

function become(a, b) {
  if (a.nodeName !== b.nodeName || a.dataset?.key !== b.dataset?.key) return a.replaceWith(b);
  if (a.nodeType === Node.TEXT_NODE) {
    if (a.data !== b.data) a.data = b.data;
    return;
  }
  const own = a.hasAttribute("data-own"); // its own code changes the rest of it
  for (const { name } of [...a.attributes]) if (!own && !b.hasAttribute(name) && name !== "open") a.removeAttribute(name);
  for (const { name, value } of b.attributes) if (a.getAttribute(name) !== value && name !== "open") a.setAttribute(name, value);
  if (!own) alike(a, [...b.childNodes]);
}

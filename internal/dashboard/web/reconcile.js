// Updates the elements on the page to match new elements. Those that stay keep their focus, their scroll position and their open state.

/**
 * reconcile makes the children of an element like the wanted nodes. A node with data-key matches the child with the same key, wherever that
 * is. The other nodes match by their order.
 * @param {Element} parent
 * @param {ChildNode[]} wanted
 */
export function reconcile(parent, wanted) {
  const unmatched = childrenByKey(parent);
  const nodes = wanted.map((node) => update(unmatched.get(keyOf(node))?.pop(), node));

  // A node that moves loses its state, so the nodes that go are removed first.
  const staying = new Set(nodes);
  for (const child of [...parent.childNodes]) {
    if (!staying.has(child)) child.remove();
  }

  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @param {ChildNode} node */
const keyOf = (node) => (node instanceof Element ? node.getAttribute("data-key") : null);

/**
 * childrenByKey returns the children with each key, the last child first.
 * @param {Element} parent
 */
function childrenByKey(parent) {
  /** @type {Map<string | null, ChildNode[]>} */
  const groups = new Map();
  for (let child = parent.lastChild; child; child = child.previousSibling) {
    const group = groups.get(keyOf(child)) ?? [];
    group.push(child);
    groups.set(keyOf(child), group);
  }
  return groups;
}

/**
 * update returns the present node, changed to look like the wanted node. If it has another type, update returns the wanted node.
 * @param {ChildNode | undefined} present
 * @param {ChildNode} wanted
 */
function update(present, wanted) {
  if (present === wanted || present?.nodeName !== wanted.nodeName) return wanted;

  if (present instanceof Element && wanted instanceof Element) updateElement(present, wanted);
  else if (present.nodeValue !== wanted.nodeValue) present.nodeValue = wanted.nodeValue;
  return present;
}

/**
 * updateElement leaves the attribute "open" to the user. An element with data-own has its own code for its children and further attributes.
 * @param {Element} present
 * @param {Element} wanted
 */
function updateElement(present, wanted) {
  for (const { name, value } of wanted.attributes) {
    if (name !== "open" && present.getAttribute(name) !== value) present.setAttribute(name, value);
  }
  if (present.hasAttribute("data-own")) return;

  for (const name of present.getAttributeNames()) {
    if (name !== "open" && !wanted.hasAttribute(name)) present.removeAttribute(name);
  }
  reconcile(present, [...wanted.childNodes]);
}

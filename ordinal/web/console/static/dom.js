// DOM construction. Strings always become text nodes, so text from members cannot become markup.

/** Create an element from "tag.class.class", optional attributes and children. Null and false are skipped. */
export function el(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const node = document.createElement(tag);
  node.classList.add(...classes.filter(Boolean));
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  for (const [name, value] of Object.entries(attributes)) {
    if (value != null && value !== false) setAttribute(node, name, value);
  }
  node.append(...flatten(children));
  return node;
}

/**
 * Make `parent` contain `children`, reusing its nodes so that focus, selection and scrolling survive. An element with
 * a `data-key` is reused only for the same key, so that a pressed or focused button keeps its subject.
 */
export function patch(parent, ...children) {
  const wanted = flatten(children).map((child) => (child instanceof Node ? child : new Text(child)));
  const keys = new Set(wanted.map(keyOf));
  const keyed = new Map([...parent.children].filter(keyOf).map((node) => [keyOf(node), node]));
  for (const [key, node] of keyed) if (!keys.has(key)) node.remove();
  wanted.forEach((next, index) => {
    const present = parent.childNodes[index] ?? null;
    if (keyOf(present) !== keyOf(next)) parent.insertBefore(keyed.get(keyOf(next)) ?? next, present);
    const node = parent.childNodes[index];
    if (!node) parent.append(next);
    else if (node.nodeName !== next.nodeName) node.replaceWith(next);
    else if (node instanceof Text) node.data === next.data || (node.data = next.data);
    else if (!node.isEqualNode(next)) patchElement(node, next);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

function keyOf(node) {
  return node?.dataset?.key;
}

function patchElement(node, next) {
  for (const name of node.getAttributeNames()) if (!next.hasAttribute(name)) node.removeAttribute(name);
  for (const { name, value } of next.attributes) if (node.getAttribute(name) !== value) setAttribute(node, name, value);
  patch(node, ...next.childNodes);
}

function setAttribute(node, name, value) {
  // The content security policy forbids the style attribute, but allows the style object.
  if (name === "style") node.style.cssText = value;
  else node.setAttribute(name, value);
}

function flatten(children) {
  return children.flat(Infinity).filter((child) => child != null && child !== false);
}

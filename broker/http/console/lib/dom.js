// Describes elements, and updates the document to match. Strings only ever become text nodes, so no name or
// record can become markup. Unchanged nodes are left alone, which keeps focus, selection and scroll position.

const SVG_TAGS = new Set(['svg', 'path']);
const PROPERTIES = new Set(['value', 'checked', 'spec']);
const rendered = new WeakMap();

/** `h('td.number', { title }, child, ...)`. The attributes are optional; `key` identifies a list's item. */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split('.');
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  const { key, ...rest } = attributes;
  rest.class = [...classes, rest.class].filter(Boolean).join(' ') || null;
  return new Description(tag, key, rest, children);
}

class Description {
  constructor(tag, key, attributes, children) {
    Object.assign(this, { tag, key, attributes, children });
  }
}

/** Makes the children of `parent` match their descriptions. */
export function patch(parent, children) {
  const previous = rendered.get(parent) ?? new Map();
  const current = new Map();
  for (const [position, child] of flatten(children, '')) {
    const named = child.key == null ? position : `key ${child.key}`;
    const key = `${child.tag} ${current.has(`${child.tag} ${named}`) ? position : named}`;
    const { node, attributes } = previous.get(key) ?? { node: create(child), attributes: {} };
    update(node, attributes, child);
    current.set(key, { node, attributes: child.attributes });
  }
  for (const [key, { node }] of previous) if (!current.has(key)) node.remove();
  arrange(
    parent,
    Array.from(current.values(), ({ node }) => node),
  );
  rendered.set(parent, current);
}

// An absent child keeps its position, so that its siblings keep their nodes when it appears.
function* flatten(child, position) {
  if (Array.isArray(child)) {
    for (const [index, item] of child.entries()) yield* flatten(item, `${position}.${index}`);
  } else if (child != null && child !== false) {
    yield [position, child instanceof Description ? child : String(child)];
  }
}

function create({ tag }) {
  if (!tag) return document.createTextNode('');
  if (SVG_TAGS.has(tag)) return document.createElementNS('http://www.w3.org/2000/svg', tag);
  return document.createElement(tag);
}

function update(node, previous, child) {
  if (typeof child === 'string') {
    if (node.data !== child) node.data = child;
    return;
  }
  // Order: a select accepts a value only once it has its options.
  patch(node, child.children);
  for (const name of Object.keys({ ...previous, ...child.attributes })) {
    if (child.attributes[name] !== previous[name]) set(node, name, child.attributes[name]);
  }
}

function set(node, name, value) {
  if (name.startsWith('on')) node[name] = value ?? null;
  else if (name.startsWith('--')) node.style.setProperty(name, value ?? '');
  else if (PROPERTIES.has(name)) node[name] = value ?? '';
  else if (name.startsWith('aria-') && value != null) node.setAttribute(name, value);
  else if (value == null || value === false) node.removeAttribute(name);
  else node.setAttribute(name, value === true ? '' : value);
}

// Moving a node drops its focus and selection, so the others move around the one that has them.
function arrange(parent, nodes) {
  if (nodes.every((node, index) => parent.childNodes[index] === node)) return;
  const containing = (target) => nodes.find((node) => node.contains(target));
  const fixed = parent.isConnected && (containing(document.activeElement) ?? containing(selectedNode()));
  let cursor = parent.firstChild;
  for (const node of nodes) {
    if (node === cursor || node === fixed) cursor = node.nextSibling;
    else parent.insertBefore(node, cursor);
  }
}

function selectedNode() {
  return document.getSelection().anchorNode;
}

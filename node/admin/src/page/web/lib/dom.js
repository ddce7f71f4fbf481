/**
 * Builds and patches DOM trees. No function accepts markup, so records and names always render as text.
 * @module
 */

/** @typedef {Node | string | number | bigint | null | undefined | false} Child */
/** @typedef {Child | (Child | Child[])[]} Children */
/** @typedef {Record<string, unknown>} Props */

const SVG_NAMESPACE = "http://www.w3.org/2000/svg";

/** Control, zero-width and bidirectional characters, which could hide or disguise text. */
// eslint-disable-next-line no-control-regex -- matching control characters is the purpose
const INVISIBLE = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u200b-\u200f\u202a-\u202e\u2060-\u2069\ufeff]/g;

/**
 * The event handlers that each element received through its props.
 * @type {WeakMap<Element, Props>}
 */
const handlers = new WeakMap();

/** An element that has state and renders its own children. {@link render} passes it new options instead of patching it. */
export class Component extends HTMLElement {
  /** @type {any} */
  options;

  /** @param {unknown} options */
  update(options) {
    this.options = options;
  }
}

/**
 * Replaces invisible characters with escapes such as `\u{202e}`.
 * @param {string} text
 */
export function escapeInvisible(text) {
  return text.replace(INVISIBLE, (char) => `\\u{${char.charCodeAt(0).toString(16)}}`);
}

/**
 * Creates an HTML element. Props that start with `on` are event handlers, `style` is an object, and the rest are
 * attributes. Skips props and children that are `null`, `undefined` or `false`.
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {Props | null} [props]
 * @param {Children[]} children
 */
export function h(tag, props = null, ...children) {
  return populate(document.createElement(tag), props, children);
}

/**
 * Creates an SVG element, with the conventions of {@link h}.
 * @param {string} tag
 * @param {Props | null} [props]
 * @param {Children[]} children
 */
export function svg(tag, props = null, ...children) {
  return populate(document.createElementNS(SVG_NAMESPACE, tag), props, children);
}

/**
 * Makes `children` the content of `parent` by patching the existing nodes, which preserves focus, selection, scroll
 * positions and open `<details>`. Elements are matched by tag and by `data-key` or `id`.
 *
 * A new element is discarded if an existing one matches it, so its handlers must use `event.currentTarget`.
 * @param {Element} parent
 * @param {Children[]} children
 */
export function render(parent, ...children) {
  patchChildren(parent, toNodes(children));
}

/**
 * Returns an element of `index.html`.
 * @param {string} id
 */
export function elementById(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/**
 * Joins the class names that are not falsy.
 * @param {unknown[]} names
 */
export function classNames(...names) {
  return names.filter(Boolean).join(" ") || null;
}

/** @param {unknown} value */
function isPresent(value) {
  return value !== undefined && value !== null && value !== false;
}

/** @param {Children[]} children */
function toNodes(children) {
  const present = children.flat(3).filter(isPresent);
  return present.map((child) => (child instanceof Node ? child : new Text(escapeInvisible(String(child)))));
}

/**
 * @template {HTMLElement | SVGElement} E
 * @param {E} element
 * @param {Props | null} props
 * @param {Children[]} children
 */
function populate(element, props, children) {
  for (const [name, value] of Object.entries(props ?? {})) {
    if (!isPresent(value)) continue;
    if (name.startsWith("on")) {
      handlers.set(element, { ...handlers.get(element), [name]: value });
    } else if (name === "style") {
      // The content security policy forbids the attribute, but allows the CSS object model.
      for (const [property, text] of Object.entries(value ?? {})) element.style.setProperty(property, text);
    } else {
      element.setAttribute(name, value === true ? "" : escapeInvisible(String(value)));
    }
  }
  Object.assign(element, handlers.get(element));
  for (const node of toNodes(children)) element.append(node);
  return element;
}

/**
 * One node can be patched into another if both have the same identity.
 * @param {Node} node
 */
function identity(node) {
  return node instanceof Element ? `${node.tagName} ${node.getAttribute("data-key") ?? node.id}` : node.nodeName;
}

/**
 * @param {Element} parent
 * @param {Node[]} targets
 */
function patchChildren(parent, targets) {
  const retained = new Set(targets.filter((target) => target.parentNode === parent));
  /** @type {Map<string, ChildNode[]>} */
  const reusable = new Map();
  for (let node = parent.lastChild; node; node = node.previousSibling) {
    if (retained.has(node)) continue;
    const candidates = reusable.get(identity(node)) ?? [];
    candidates.push(node);
    reusable.set(identity(node), candidates);
  }
  const nodes = targets.map((target) => {
    const existing = retained.has(target) ? undefined : reusable.get(identity(target))?.pop();
    if (existing) patch(existing, target);
    return existing ?? target;
  });
  // Remove first, so that the remaining nodes need not move. A node that moves loses the focus.
  for (const unused of [...reusable.values()].flat()) unused.remove();
  let cursor = parent.firstChild;
  for (const node of nodes) {
    if (node === cursor) cursor = cursor.nextSibling;
    else parent.insertBefore(node, cursor);
  }
}

/**
 * @param {Node} node
 * @param {Node} target has the identity of `node`
 */
function patch(node, target) {
  if (node instanceof Component && target instanceof Component) {
    node.update(target.options);
  } else if (node instanceof Element) {
    patchProps(/** @type {HTMLElement} */ (node), /** @type {HTMLElement} */ (target));
    patchChildren(node, [...target.childNodes]);
  } else if (node.nodeValue !== target.nodeValue) {
    node.nodeValue = target.nodeValue;
  }
}

/**
 * @param {HTMLElement} element
 * @param {HTMLElement} target
 */
function patchProps(element, target) {
  for (const name of element.getAttributeNames()) {
    const isUserState = name === "open" && element instanceof HTMLDetailsElement;
    if (!target.hasAttribute(name) && !isUserState) element.removeAttribute(name);
  }
  for (const { name, value } of target.attributes) {
    if (element.getAttribute(name) === value) continue;
    if (name === "style") element.style.cssText = value;
    else element.setAttribute(name, value);
  }
  // After a click, a checkbox no longer follows its `checked` attribute.
  if (element instanceof HTMLInputElement && target instanceof HTMLInputElement) {
    element.checked = target.checked;
    element.indeterminate = target.indeterminate;
  }
  for (const name of Object.keys(handlers.get(element) ?? {})) Object.assign(element, { [name]: null });
  Object.assign(element, handlers.get(target));
  handlers.set(element, handlers.get(target) ?? {});
}

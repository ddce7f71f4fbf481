/**
 * DOM helpers. None of them parses markup, so user data is always rendered as text.
 * @module
 */

/** @typedef {Node | string | null | undefined | false} Child */

/** Bidirectional controls and zero-width characters. */
const HIDDEN = /[\u200b-\u200f\u202a-\u202e\u2060-\u2069\ufeff]/g;
/** A UUID, a run of hexadecimal digits, or a long word that mixes letters and digits. */
const RANDOM = /[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|(?<![a-z0-9])(?=[a-z]*\d)(?:[a-z0-9]{20,}|[0-9a-f]{12,})(?![a-z0-9])/gi;
const SHORT_CHARS = 4;

/** @type {Map<string, string>} */
const shortNames = new Map();
/** @type {Set<string>} */
const takenNames = new Set();

/**
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {string} className
 * @param {Child[]} children
 */
export function element(tag, className, ...children) {
  const created = document.createElement(tag);
  if (className) created.className = className;
  for (const child of children) {
    if (child) created.append(child instanceof Node ? child : visible(child));
  }
  return created;
}

/**
 * @param {string} className
 * @param {string} label
 * @param {() => void} action
 */
export function button(className, label, action) {
  const created = element("button", className, label);
  created.type = "button";
  created.onclick = (event) => {
    event.stopPropagation();
    action();
  };
  return created;
}

/** @param {string} selector */
export function requireElement(selector) {
  const found = document.querySelector(selector);
  if (!(found instanceof HTMLElement)) throw new Error(`the page has no ${selector}`);
  return found;
}

/** @param {string} text */
export function visible(text) {
  return text.replace(HIDDEN, (char) => `\\u{${char.charCodeAt(0).toString(16)}}`);
}

/**
 * Abbreviates the random parts of names, keeping distinct parts distinct.
 * @param {string} text
 */
export function shortened(text) {
  return text.replace(RANDOM, (random) => {
    let short = shortNames.get(random);
    for (let length = SHORT_CHARS; short === undefined; length++) {
      // Time stamps differ at their end.
      const candidate = /^\d+$/.test(random) ? `…${random.slice(-length)}` : `${random.slice(0, length)}…`;
      if (!takenNames.has(candidate) || length >= random.length) short = candidate;
    }
    shortNames.set(random, short);
    takenNames.add(short);
    return short;
  });
}

/**
 * @param {number} count
 * @param {string} noun
 */
export function counted(count, noun) {
  return `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;
}

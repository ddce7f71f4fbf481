/**
 * Processes JSON as text. `JSON.parse` would change numbers such as 12345678901234567890 and 1.10, drop duplicate
 * names, and reorder numeric names.
 *
 * The functions that take a position require valid JSON.
 * @module
 */

const WHITESPACE = /[ \t\r\n]*/y;
const LITERAL = /[^\s,\]}]*/y;
const DELIMITER = /["[\]{}]/g;
/** Deeper levels are not indented further, so the formatted size stays linear. */
const INDENT_DEPTH_MAX = 20;

/**
 * The range of a value within a document, and its name if it belongs to an object.
 * @typedef {{ name?: string, start: number, end: number }} Member
 */

/**
 * Like `JSON.parse`, but returns a `BigInt` for each integer that a number cannot represent, such as a large offset.
 * @param {string} text
 * @returns {any}
 */
export function parseExact(text) {
  const parsed = JSON.parse(text);
  return /\d{16}/.test(text) ? parseValue(text, { start: rootStart(text), end: text.length }) : parsed;
}

/** @param {string} text */
export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * Whether `text` is a valid JSON object or array.
 * @param {string} text
 */
export function isJsonContainer(text) {
  return isContainer(text, rootStart(text)) && isJson(text);
}

/**
 * Removes the whitespace between tokens. Returns invalid JSON unchanged.
 * @param {string} text
 */
export function minifyJson(text) {
  return isJson(text) ? [...tokens(text)].join("") : text;
}

/**
 * Indents a document. Returns invalid JSON unchanged.
 * @param {string} text
 */
export function formatJson(text) {
  if (!isJson(text)) return text;
  let formatted = "";
  let depth = 0;
  let previous = "";
  for (const token of tokens(text)) {
    const hasOpened = previous === "{" || previous === "[";
    const isClosing = token === "}" || token === "]";
    depth += Number(hasOpened) - Number(isClosing);
    if (previous === "," || hasOpened !== isClosing) formatted += `\n${"  ".repeat(Math.min(depth, INDENT_DEPTH_MAX))}`;
    formatted += token === ":" ? ": " : token;
    previous = token;
  }
  return formatted;
}

/**
 * Returns the position of the document's top-level value.
 * @param {string} text
 */
export function rootStart(text) {
  return skip(WHITESPACE, text, 0);
}

/**
 * Whether an object or an array starts at `position`.
 * @param {string} text
 * @param {number} position
 */
export function isContainer(text, position) {
  return text[position] === "{" || text[position] === "[";
}

/**
 * Yields the members of the object or array at `start`, in the order of the text.
 * @param {string} text
 * @param {number} start
 * @returns {Generator<Member, void, void>}
 */
export function* members(text, start) {
  let position = skip(WHITESPACE, text, start + 1);
  while (text[position] !== "}" && text[position] !== "]") {
    let name;
    if (text[start] === "{") {
      const nameEnd = endOfString(text, position);
      name = JSON.parse(text.slice(position, nameEnd));
      const colon = skip(WHITESPACE, text, nameEnd);
      position = skip(WHITESPACE, text, colon + 1);
    }
    const end = endOfValue(text, position);
    yield { name, start: position, end };
    position = skip(WHITESPACE, text, end);
    if (text[position] === ",") position = skip(WHITESPACE, text, position + 1);
  }
}

/** @param {string} text */
function* tokens(text) {
  for (let start = rootStart(text); start < text.length; ) {
    const end = "{}[]:,".includes(text[start]) ? start + 1 : endOfValue(text, start);
    yield text.slice(start, end);
    start = skip(WHITESPACE, text, end);
  }
}

/**
 * @param {string} text
 * @param {Member} member
 * @returns {any}
 */
function parseValue(text, { start, end }) {
  if (isContainer(text, start)) {
    const entries = [...members(text, start)].map((member) => [member.name, parseValue(text, member)]);
    return text[start] === "[" ? entries.map(([, value]) => value) : Object.fromEntries(entries);
  }
  const literal = text.slice(start, end);
  const value = JSON.parse(literal);
  return /^-?\d+$/.test(literal) && !Number.isSafeInteger(value) ? BigInt(literal) : value;
}

/**
 * Returns the position after the match of a sticky pattern.
 * @param {RegExp} pattern
 * @param {string} text
 * @param {number} position
 */
function skip(pattern, text, position) {
  pattern.lastIndex = position;
  pattern.test(text);
  return pattern.lastIndex;
}

/**
 * @param {string} text
 * @param {number} position
 */
function endOfString(text, position) {
  for (;;) {
    position = text.indexOf('"', position + 1);
    let backslashes = 0;
    while (text[position - 1 - backslashes] === "\\") backslashes += 1;
    if (backslashes % 2 === 0) return position + 1;
  }
}

/**
 * Does not recurse, so a deeply nested record cannot overflow the stack.
 * @param {string} text
 * @param {number} position
 */
function endOfValue(text, position) {
  if (text[position] === '"') return endOfString(text, position);
  if (!isContainer(text, position)) return skip(LITERAL, text, position);
  let depth = 0;
  do {
    DELIMITER.lastIndex = position;
    const { index } = /** @type {RegExpExecArray} */ (DELIMITER.exec(text));
    if (text[index] === '"') {
      position = endOfString(text, index);
    } else {
      position = index + 1;
      depth += isContainer(text, index) ? 1 : -1;
    }
  } while (depth > 0);
  return position;
}

/**
 * JSON by its own text. JavaScript's numbers would change what is there, 12345678901234567890 or 1.10; its objects forget members
 * that have a name twice, and sort those whose names are numbers.
 *
 * All but `exact` take text that `JSON.parse` has accepted.
 * @module
 */

const SPACE = /[ \t\r\n]*/y;
const LITERAL = /[^\s,\]}]*/y;
const MARKS = /["[\]{}]/g;

/**
 * @param {RegExp} what
 * @param {string} text
 * @param {number} at
 */
function behind(what, text, at) {
  what.lastIndex = at;
  what.test(text);
  return what.lastIndex;
}

/**
 * @param {string} text
 * @param {number} at
 */
function endOfString(text, at) {
  for (;;) {
    at = text.indexOf('"', at + 1);
    let slashes = 0;
    while (text[at - 1 - slashes] === "\\") slashes += 1;
    if (slashes % 2 === 0) return at + 1;
  }
}

/**
 * However deep a value is nested, it takes no stack.
 * @param {string} text
 * @param {number} at
 */
function endOfValue(text, at) {
  if (text[at] === '"') return endOfString(text, at);
  if (!isNested(text, at)) return behind(LITERAL, text, at);
  let depth = 0;
  for (;;) {
    MARKS.lastIndex = at;
    const mark = /** @type {RegExpExecArray} */ (MARKS.exec(text));
    at = mark[0] === '"' ? endOfString(text, mark.index) : mark.index + 1;
    if (mark[0] === "{" || mark[0] === "[") depth += 1;
    else if (mark[0] !== '"') depth -= 1;
    if (depth === 0) return at;
  }
}

/**
 * Where the first value of a text begins.
 * @param {string} text
 */
export function begin(text) {
  return behind(SPACE, text, 0);
}

/**
 * Whether an object or an array begins here.
 * @param {string} text
 * @param {number} at
 */
export function isNested(text, at) {
  return text[at] === "{" || text[at] === "[";
}

/**
 * Part of a document: from where to where it goes, and its name in quotation marks if it has one.
 * @typedef {{ name?: string, start: number, end: number }} Member
 */

/**
 * What the object or array has that begins here, in the order of the text.
 * @param {string} text
 * @param {number} start
 * @returns {Generator<Member, void, void>}
 */
export function* members(text, start) {
  const isObject = text[start] === "{";
  let at = behind(SPACE, text, start + 1);
  while (text[at] !== "}" && text[at] !== "]") {
    let name;
    if (isObject) {
      const end = endOfString(text, at);
      name = text.slice(at, end);
      const colon = behind(SPACE, text, end);
      at = behind(SPACE, text, colon + 1);
    }
    const end = endOfValue(text, at);
    yield { name, start: at, end };
    at = behind(SPACE, text, end);
    if (text[at] === ",") at = behind(SPACE, text, at + 1);
  }
}

/**
 * @param {string} text
 * @param {number} start
 * @param {number} end
 * @returns {any}
 */
function build(text, start, end) {
  if (isNested(text, start)) {
    const parts = [...members(text, start)].map((part) => [part.name, build(text, part.start, part.end)]);
    return text[start] === "[" ? parts.map(([, value]) => value) : Object.fromEntries(parts.map(([name, value]) => [JSON.parse(name), value]));
  }
  const literal = text.slice(start, end);
  const value = JSON.parse(literal);
  const isWhole = typeof value === "number" && /^-?\d+$/.test(literal);
  return isWhole && !Number.isSafeInteger(value) ? BigInt(literal) : value;
}

/**
 * As `JSON.parse` for what the node says of itself, but offsets and other whole numbers that JavaScript would round are `BigInt`.
 * @param {string} text
 * @returns {any}
 */
export function exact(text) {
  return /\d{16}/.test(text) ? build(text, begin(text), text.length) : JSON.parse(text);
}

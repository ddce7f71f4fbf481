/**
 * Converts between bytes and their text in a format without a schema.
 * @module
 */

import { fromBase64, storedText, toHex } from "./record.js";

/** @typedef {{ encode: (text: string) => Uint8Array, decode: (bytes: Uint8Array) => string }} Converter */

/** @type {Converter} */
const TEXT = {
  encode: (text) => new TextEncoder().encode(text),
  decode: (bytes) => {
    const text = storedText({ value: new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes) }, "value");
    // A text area would replace a carriage return.
    if (text === undefined || text.includes("\r")) throw new RangeError("not editable as text");
    return text;
  },
};

/** @type {Record<string, Converter>} */
const CONVERTERS = {
  text: TEXT,
  json: TEXT,
  long: integer(8),
  int: integer(4),
  short: integer(2),
  double: float(8, "Float64"),
  float: float(4, "Float32"),
  // Kafka's serializer stores a UUID as text.
  uuid: TEXT,
  hex: { encode: fromHex, decode: toHex },
  base64: { encode: fromBase64, decode: (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join("")) },
};

/**
 * Returns `null` if the text is invalid in the format.
 * @param {string} format
 * @param {string} text
 */
export function textToBytes(format, text) {
  try {
    return CONVERTERS[format]?.encode(text) ?? null;
  } catch {
    return null;
  }
}

/**
 * Returns `null` unless the format has a text for exactly these bytes.
 * @param {string} format
 * @param {Uint8Array} bytes
 */
export function bytesToText(format, bytes) {
  const converter = CONVERTERS[format];
  if (!converter) return null;
  try {
    const text = converter.decode(bytes);
    return areBytesEqual(converter.encode(text), bytes) ? text : null;
  } catch {
    return null;
  }
}

/**
 * @param {Uint8Array} left
 * @param {Uint8Array} right
 */
export function areBytesEqual(left, right) {
  return left.length === right.length && left.every((byte, index) => byte === right[index]);
}

/** @param {string} text */
function fromHex(text) {
  const digits = text.replace(/\s/g, "").replace(/^0x/i, "");
  if (digits.length % 2 !== 0 || /[^\da-f]/i.test(digits)) throw new RangeError("not hexadecimal");
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/**
 * @param {number} size in bytes
 * @returns {Converter}
 */
function integer(size) {
  const bits = 8 * size;
  return {
    encode: (text) => {
      const number = BigInt(text);
      if (BigInt.asIntN(bits, number) !== number) throw new RangeError("out of range");
      return fromHex(BigInt.asUintN(bits, number).toString(16).padStart(2 * size, "0"));
    },
    decode: (bytes) => String(BigInt.asIntN(bits, BigInt(`0x${toHex(bytes.subarray(0, size))}`))),
  };
}

/**
 * @param {number} size in bytes
 * @param {"Float32" | "Float64"} type
 * @returns {Converter}
 */
function float(size, type) {
  return {
    encode: (text) => {
      if (Number.isNaN(Number(text)) && text !== "NaN") throw new RangeError("not a number");
      const bytes = new Uint8Array(size);
      new DataView(bytes.buffer)[`set${type}`](0, Number(text));
      return bytes;
    },
    decode: (bytes) => String(new DataView(bytes.buffer)[`get${type}`](0)),
  };
}

// A client of a cluster's control API.
"use strict";

// Not `fetch`, which tests often mock, and whose timeouts fake timers would stop.
const { request } = require("node:http");

/** Exceeds the time for which a cluster waits for its own recovery. */
const TIMEOUT_MS = 90_000;
/** @type {Record<string, string | undefined>} The methods that errors name in place of these commands. */
const METHODS = { "assert-delivered": "assertAtLeastOnce", "wait-for": "waitFor" };

/**
 * Posts the fields, or sends GET without them. Returns the body of the response.
 * @param {string} url
 * @param {string} command
 * @param {object} [fields]
 * @param {number} [waitMs] How long the command itself may wait.
 */
async function callForText(url, command, fields, waitMs = 0) {
  const name = METHODS[command] ?? command;
  const json = JSON.stringify(fields, rejectNonFinite);
  const options = { method: fields ? "POST" : "GET", agent: false, timeout: TIMEOUT_MS + waitMs };
  /** @type {{ status?: number, body: string }} */
  const { status, body } = await new Promise((resolve, reject) => {
    /** @param {Error} cause */
    const fail = (cause) => reject(new Error(`${name}: the cluster does not respond: ${cause.message}`, { cause }));
    const outgoing = request(`${url}/${command}`, options, (response) => {
      let body = "";
      response.setEncoding("utf8").on("data", (chunk) => (body += chunk));
      response.on("error", fail).on("end", () => resolve({ status: response.statusCode, body }));
    });
    outgoing.on("error", fail).on("timeout", () => outgoing.destroy(new Error("timed out")));
    outgoing.end(json);
  });
  // Thrown outside of the callbacks, so that the stack trace includes the test's line.
  if (status !== 200) throw new Error(body.trim().replace(new RegExp(`^${command}:`), `${name}:`));
  return body;
}

/**
 * Like `callForText`, for commands that return JSON.
 * @param {Parameters<typeof callForText>} parameters
 */
async function call(...parameters) {
  return JSON.parse(await callForText(...parameters));
}

/**
 * JSON would turn NaN and Infinity into null, which selects the field's default.
 * @param {string} name
 * @param {unknown} value
 */
function rejectNonFinite(name, value) {
  if (typeof value === "number" && !Number.isFinite(value)) throw new TypeError(`${name} is ${value}`);
  return value;
}

module.exports = { call, callForText };

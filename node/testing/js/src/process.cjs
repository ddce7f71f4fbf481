// The `highwater test --serve` process that hosts a cluster.
"use strict";

const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");

/**
 * The JSON that the process prints when its cluster is ready.
 * @typedef {object} Description
 * @property {string} url
 * @property {string} bootstrap
 * @property {string} fault_free_bootstrap
 * @property {string} schema_registry
 * @property {string} rest_proxy
 * @property {string | null} [page]
 * @property {Record<string, string>} librdkafka
 * @property {Record<string, string>} variables
 */

/**
 * Starts the process. It exits when its standard input closes, so it cannot outlive the tests.
 * @param {string[]} flags
 * @returns {Promise<{ description: Description, stop: () => Promise<void> }>}
 */
async function startProcess(flags) {
  const binary = process.env.HIGHWATER_BIN || "highwater";
  // Jest and worker threads have their own `process.env`, which `spawn` may not use by default.
  const child = spawn(binary, ["test", "--serve", ...flags], { env: process.env });
  const closed = new Promise((resolve) => child.on("close", resolve));
  let stderr = "";
  child.stderr.setEncoding("utf8").on("data", (chunk) => (stderr += chunk));
  const line = await new Promise((resolve, reject) => {
    createInterface({ input: child.stdout }).once("line", resolve);
    child.on("error", (error) => reject(new Error(`${error.message}: install highwater, or set HIGHWATER_BIN`)));
    closed.then((code) => reject(new Error(`the cluster did not start: ${stderr.trim() || `exit code ${code}`}`)));
  });

  // A cluster that is never closed must not keep the test runner alive.
  const handles = [child, .../** @type {import("node:net").Socket[]} */ ([child.stdin, child.stdout, child.stderr])];
  for (const handle of handles) handle.unref();
  async function stop() {
    for (const handle of handles) handle.ref();
    child.stdin.destroy();
    await closed;
    process.stderr.write(stderr);
  }

  const description = JSON.parse(line);
  if (!description.fault_free_bootstrap) {
    await stop();
    throw new Error(`${binary} is too old: install release 0.2.0 or later`);
  }
  return { description, stop };
}

module.exports = { startProcess };

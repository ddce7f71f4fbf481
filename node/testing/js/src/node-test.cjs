// Marks the tests of Node's test runner: `node --import highwater-test/node-test --test`.
"use strict";

const { after, beforeEach } = require("node:test");
const { isMainThread } = require("node:worker_threads");
const { RunningTest, Tracker } = require("./tracker.cjs");

/** @typedef {import("node:test").TestContext & { error?: Error | null, filePath?: string }} Context */

const tracker = Tracker.forAdapter(globalThis);
/** @type {Set<Context>} */
const running = new Set();

/** @param {Context} context */
async function begin(context) {
  await endAbandoned();
  running.add(context);
  // Hooks run in the order of registration, so the inner one follows the test's own `after` hooks.
  context.after(() => context.after(() => end(context)));
  const file = context.filePath ?? process.argv[1];
  await tracker.begin(context, new RunningTest(file, [context.fullName], watchOutcome(context)));
}

/** @param {Context} context */
async function end(context) {
  running.delete(context);
  await tracker.end(context);
}

/** Sets the exit code instead of throwing, which would skip the file's own `after` hooks. */
async function checkReplays() {
  await tracker.checkReplays().catch((error) => {
    process.stderr.write(`highwater: ${error.message}\n`);
    process.exitCode = 1;
  });
}

/** Ends the tests whose last hook never ran, because an earlier `after` hook threw. */
async function endAbandoned() {
  for (const context of running) {
    if (context.signal.aborted) await end(context);
  }
}

/**
 * @param {Context} context
 * @returns {() => import("./tracker.cjs").Outcome}
 */
function watchOutcome(context) {
  // The context does not expose whether the test has called `skip`.
  let isSkipped = false;
  const skip = context.skip.bind(context);
  context.skip = (message) => {
    isSkipped = true;
    skip(message);
  };
  return () => {
    // The runner wraps the test's own error.
    if (context.error) return { status: "failed", error: context.error.cause ?? context.error };
    return { status: isSkipped ? "skipped" : "passed" };
  };
}

// Processes and threads that a test starts inherit `--import`. Hooks would start a test runner in them.
const isForked = process.send !== undefined && !process.env.WATCH_REPORT_DEPENDENCIES;
if (isMainThread && !isForked) {
  beforeEach((context) => begin(/** @type {Context} */ (context)));
  after(endAbandoned);
  after(checkReplays);
}

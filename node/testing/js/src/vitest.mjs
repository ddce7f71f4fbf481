// Marks Vitest's tests: `setupFiles: ["highwater-test/vitest"]`.
import { afterAll, beforeEach } from "vitest";
import { RunningTest, Tracker } from "./tracker.cjs";

/** Ending a test waits for its cluster to recover, which can exceed Vitest's default timeout for hooks. */
const HOOK_TIMEOUT_MS = 120_000;

const tracker = Tracker.forAdapter(globalThis);

// Vitest requires this destructuring in suites that use `test.extend`.
beforeEach(async ({ task, onTestFinished }) => {
  // These callbacks run after `afterEach` and in reverse order, so this one runs last.
  onTestFinished(() => tracker.end(task.context), HOOK_TIMEOUT_MS);
  await tracker.begin(task.context, new RunningTest(task.file.filepath, titles(task), () => outcome(task)));
}, HOOK_TIMEOUT_MS);

afterAll(() => tracker.checkReplays(), HOOK_TIMEOUT_MS);

/**
 * @param {Readonly<import("vitest").RunnerTask>} task
 * @returns {string[]}
 */
function titles(task) {
  return task.suite ? [...titles(task.suite), task.name] : [task.name];
}

/**
 * @param {Readonly<import("vitest").RunnerTestCase>} test
 * @returns {import("./tracker.cjs").Outcome}
 */
function outcome({ result, fails }) {
  if (result?.state === "skip") return { status: "skipped" };
  // Vitest inverts the result of `test.fails` only after all hooks.
  return result?.state === "fail" && !fails ? { status: "failed", error: result.errors?.[0] } : { status: "passed" };
}

// Marks Jest's tests: `testEnvironment: "highwater-test/jest"`. Only an environment sees the tests' errors.
"use strict";

const { RunningTest, Tracker } = require("./tracker.cjs");

/** @import { Circus } from "@jest/types" */

// The base class comes with Jest. With pnpm or a linked checkout, it is only visible from Jest's own files.
const paths = [require.main?.path ?? process.cwd(), process.cwd(), __dirname];
/** @type {typeof import("jest-environment-node")} */
const { TestEnvironment } = require(require.resolve("jest-environment-node", { paths }));

class HighwaterEnvironment extends TestEnvironment {
  #tracker = Tracker.forAdapter(this.global);
  #file;

  /** @param {ConstructorParameters<typeof TestEnvironment>} parameters */
  constructor(...parameters) {
    super(...parameters);
    this.#file = parameters[1].testPath;
  }

  /**
   * @param {Circus.Event} event
   * @param {Circus.State} state
   */
  async handleTestEvent(event, state) {
    if (event.name === "test_started") {
      await this.#tracker.begin(event.test, new RunningTest(this.#file, titles(event.test), () => outcome(event.test)));
    } else if (event.name === "test_done") {
      await this.#tracker.end(event.test).catch((error) => event.test.errors.push(error));
    } else if (event.name === "run_finish") {
      await this.#tracker.checkReplays().catch((error) => state.unhandledErrors.push(error));
    } else if (event.name === "hook_failure" && !event.test) {
      const name = [...titles(event.hook.parent), event.hook.type];
      await this.#tracker.reportHook(new RunningTest(this.#file, name, () => ({ status: "failed", error: event.error })));
    }
  }
}

/**
 * @param {Circus.TestEntry | Circus.DescribeBlock} entry
 * @returns {string[]}
 */
function titles(entry) {
  return entry.parent ? [...titles(entry.parent), entry.name] : [];
}

/**
 * @param {Circus.TestEntry} test
 * @returns {import("./tracker.cjs").Outcome}
 */
function outcome(test) {
  // Jest stores either the error, or a pair of the error and the test's location.
  return test.errors.length > 0 ? { status: "failed", error: test.errors.flat()[0] } : { status: "passed" };
}

module.exports = HighwaterEnvironment;

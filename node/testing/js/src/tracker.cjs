// Tracks the running tests, and marks their start and end on clusters. Each test runner has an adapter that calls it.
"use strict";

const { relative } = require("node:path");
const { inspect, stripVTControlCharacters } = require("node:util");
const { call, callForText } = require("./control.cjs");

/** Test runners may load this module several times, so the copies share one tracker through this global. */
const TRACKER_KEY = Symbol.for("highwater-test.tracker");
const NAME_SEPARATOR = " > ";
const ERROR_CHARS_MAX = 4000;

/** @typedef {{ status: "passed" | "skipped" } | { status: "failed", error: unknown }} Outcome */

class RunningTest {
  /** @type {Set<string>} The control URLs of the clusters on which the test has begun. */
  #urls = new Set();
  /** @type {Map<string, { close(): Promise<void> }>} The clusters that close with the test, by control URL. */
  ownClusters = new Map();
  /** @type {Set<{ topic: string }>} The calls of `assertAtLeastOnce` that have no result yet. */
  pendingAssertions = new Set();

  /**
   * @param {string} file
   * @param {string[]} titles Those of the enclosing suites, and the test's own.
   * @param {() => Outcome} outcome Reads the outcome so far from the test runner.
   */
  constructor(file, titles, outcome) {
    /** Unlike `name`, several tests may share it. */
    this.path = [relative(process.cwd(), file), ...titles].join(NAME_SEPARATOR);
    this.name = this.path;
    this.outcome = outcome;
  }

  /** @param {RunningTest} other */
  encloses(other) {
    return other.path.startsWith(this.path + NAME_SEPARATOR);
  }

  /** @param {string} url */
  hasBegunOn(url) {
    return this.#urls.has(url);
  }

  /** Rejects if the test is about to pass without the result of one of its assertions. */
  async checkAssertions() {
    const [pending] = this.pendingAssertions;
    if (pending && this.outcome().status === "passed") {
      throw new Error(`the test ended before assertAtLeastOnce had checked ${pending.topic}: add the missing await`);
    }
  }

  async endEverywhere() {
    for (const url of this.#urls) await this.endOn(url);
  }

  /** @param {string} url */
  async beginOn(url) {
    this.#urls.add(url);
    await call(url, "begin-test", { test: this.name }).catch((error) => this.#warn(error.message));
  }

  /** @param {string} url */
  async endOn(url) {
    if (this.#urls.delete(url)) await this.reportOutcome(url);
  }

  /**
   * Never rejects, because a mark must not fail a test.
   * @param {string} url
   */
  async reportOutcome(url) {
    const outcome = this.outcome();
    const failed = outcome.status === "failed";
    const fields = { test: this.name, error: failed ? describeError(outcome.error) : undefined };
    try {
      const report = failed && (await callForText(url, "failed", fields));
      if (report) process.stderr.write(`${report}\n`);
      const response = await call(url, "end-test", { ...fields, failed, skipped: outcome.status === "skipped" });
      for (const fault of response.unmet) this.#warn(`This fault never fired: ${fault}`);
      if (response.recovery_error) this.#warn(response.recovery_error);
    } catch (error) {
      this.#warn(describeError(error));
    }
  }

  /** @param {string} message */
  #warn(message) {
    process.stderr.write(`highwater: warning: ${this.name}: ${message}\n`);
  }
}

class Tracker {
  /** @type {Map<object, RunningTest>} The running tests by their runner's context object, oldest first. */
  #tests = new Map();
  /** @type {Map<string, WeakRef<object>>} The context of the test that has taken each name. */
  #nameOwners = new Map();
  /** The control URLs of the clusters on which every test is marked. */
  #sharedUrls = new Set(process.env.HIGHWATER_TEST_URL ? [process.env.HIGHWATER_TEST_URL] : []);
  /** @type {Map<string, () => Promise<void>>} The replay checks of the open shared clusters, by control URL. */
  #replayChecks = new Map();
  /** Whether a test runner reports its tests to this tracker. */
  hasAdapter = false;

  /**
   * Returns the tracker of a global scope, and creates it on first use.
   * @param {any} scope
   * @returns {Tracker}
   */
  static of(scope) {
    return (scope[TRACKER_KEY] ??= new Tracker());
  }

  /**
   * Like `of`, for the adapter of a test runner.
   * @param {any} scope
   */
  static forAdapter(scope) {
    const tracker = Tracker.of(scope);
    tracker.hasAdapter = true;
    return tracker;
  }

  /**
   * @param {object} context
   * @param {RunningTest} test
   */
  async begin(context, test) {
    this.#tests.set(context, test);
    const parents = [...this.#tests.values()].filter((other) => other.encloses(test));
    // Clusters recognize a subtest by its parent's name, which may have a number.
    const nearest = parents.at(-1);
    test.name = this.#claimName(context, nearest ? nearest.name + test.path.slice(nearest.path.length) : test.path);
    const inheritedUrls = parents.flatMap((parent) => [...parent.ownClusters.keys()]);
    for (const url of [...this.#sharedUrls, ...inheritedUrls]) await test.beginOn(url);
  }

  /**
   * Numbers the tests that share a title, because clusters treat a repeated name as a retry. A real retry has the
   * same context, and keeps its name.
   * @param {object} context
   * @param {string} path
   */
  #claimName(context, path) {
    for (let number = 1; ; number++) {
      const name = number === 1 ? path : `${path} (${number})`;
      if (!this.#nameOwners.has(name)) this.#nameOwners.set(name, new WeakRef(context));
      if (this.#nameOwners.get(name)?.deref() === context) return name;
    }
  }

  /**
   * Ends a test and closes its own clusters. Rejects if one of them replays a file whose faults never fired, or if
   * the test has not awaited an assertion.
   * @param {object} context
   */
  async end(context) {
    const test = this.#tests.get(context);
    if (!test) return;
    this.#tests.delete(context);
    const clusters = [...test.ownClusters.values()];
    const results = await Promise.allSettled([test.checkAssertions(), ...clusters.map((cluster) => cluster.close())]);
    const rejected = results.find((result) => result.status === "rejected");
    if (rejected) test.outcome = () => ({ status: "failed", error: rejected.reason });
    await test.endEverywhere();
    if (rejected) throw rejected.reason;
  }

  /**
   * Reports a failed hook that belongs to no test, such as `beforeAll`.
   * @param {RunningTest} hook
   */
  async reportHook(hook) {
    for (const url of this.#sharedUrls) await hook.reportOutcome(url);
  }

  /**
   * Returns the tests from which a call may come, oldest first: the one with this context, or else all that run no subtest.
   * @param {object} [context]
   */
  callers(context) {
    const exact = context && this.#tests.get(context);
    if (exact) return [exact];
    const all = [...this.#tests.values()];
    return all.filter((test) => !all.some((other) => test.encloses(other)));
  }

  /** Runs after a file's last test. Rejects if a cluster that is still open replays a file whose faults never fired. */
  async checkReplays() {
    for (const check of this.#replayChecks.values()) await check();
  }

  /**
   * @param {string} url
   * @param {() => Promise<void>} checkReplay
   */
  async addShared(url, checkReplay) {
    this.#replayChecks.set(url, checkReplay);
    this.#sharedUrls.add(url);
    await Promise.all([...this.#tests.values()].map((test) => test.beginOn(url)));
  }

  /** @param {string} url */
  async removeCluster(url) {
    this.#sharedUrls.delete(url);
    this.#replayChecks.delete(url);
    for (const test of this.#tests.values()) await test.endOn(url);
  }
}

/** @param {any} error Anything can be thrown, and runners pass errors from other realms or as plain objects. */
function describeError(error) {
  let text = typeof error === "string" ? error : inspect(error);
  if (typeof error?.message === "string") text = `${error.name ?? "Error"}: ${error.message}`;
  return stripVTControlCharacters(text).slice(0, ERROR_CHARS_MAX).toWellFormed();
}

module.exports = { RunningTest, Tracker };

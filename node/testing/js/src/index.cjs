// The package's public interface, which index.d.ts documents.
"use strict";

const { call } = require("./control.cjs");
const { startProcess } = require("./process.cjs");
const { Tracker } = require("./tracker.cjs");

/** @import { Cluster as Api, ClusterOptions, Data, Expected, StoredRecord, TestOptions } from "../index.js" */

const BOOTSTRAP_VARIABLES = [
  "HIGHWATER_BOOTSTRAP",
  "KAFKA_BOOTSTRAP_SERVERS",
  "KAFKA_BROKERS",
  "SPRING_KAFKA_BOOTSTRAP_SERVERS",
];
/** The supported test runners set one of these. */
const RUNNER_VARIABLES = ["NODE_TEST_CONTEXT", "JEST_WORKER_ID", "VITEST_WORKER_ID"];
const WAIT_TIMEOUT_MS = 30_000;
const SETUP_HELP = `add the line for your test runner:
  node:test  node --import highwater-test/node-test --test
  Jest       testEnvironment: "highwater-test/jest"
  Vitest     setupFiles: ["highwater-test/vitest"]`;

const tracker = Tracker.of(globalThis);

/** @implements {Api} */
class Cluster {
  #url;
  /** @type {(() => Promise<void>) | undefined} Absent if the cluster is attached or closed. */
  #stop;
  /** @type {InstanceType<typeof import("./tracker.cjs").RunningTest> | undefined} The test with which the cluster closes. */
  #owner;
  #hasReplay = false;

  /** @param {import("./process.cjs").Description} description */
  constructor(description) {
    warnIfUnmarked();
    this.#url = description.url;
    this.bootstrap = description.bootstrap;
    this.brokers = this.bootstrap.split(",");
    this.faultFreeBootstrap = description.fault_free_bootstrap;
    this.faultFreeBrokers = this.faultFreeBootstrap.split(",");
    this.clientSettings = { ...description.librdkafka, "bootstrap.servers": this.bootstrap };
    this.faultFreeClientSettings = { ...description.librdkafka, "bootstrap.servers": this.faultFreeBootstrap };
    const addresses = Object.fromEntries(BOOTSTRAP_VARIABLES.map((name) => [name, description.bootstrap]));
    this.variables = { ...addresses, ...description.variables };
    this.schemaRegistry = description.schema_registry;
    this.restProxy = description.rest_proxy;
    this.webUi = description.page ?? null;
  }

  /** @param {ClusterOptions & TestOptions} options */
  static async forTest({ context, ...options } = {}) {
    const [test, ...others] = tracker.callers(context);
    if (!test) {
      throw new Error(`Cluster.forTest found no running test. Call it in a test or in beforeEach, and ${SETUP_HELP}`);
    }
    if (others.length > 0) throw new Error("several tests are running: pass { context }, or use Cluster.start and close");
    const cluster = await Cluster.#spawn(options);
    cluster.#owner = test;
    test.ownClusters.set(cluster.#url, cluster);
    await test.beginOn(cluster.#url);
    return cluster;
  }

  /** @param {ClusterOptions} options */
  static async start(options = {}) {
    const cluster = await Cluster.#spawn(options);
    await tracker.addShared(cluster.#url, () => cluster.#checkReplay());
    return cluster;
  }

  static async attach() {
    const url = process.env.HIGHWATER_TEST_URL;
    if (!url) throw new Error("there is no cluster to attach to: run `highwater test -- npm test`, or use Cluster.start");
    return new Cluster(await call(url, "describe", {}));
  }

  /** @param {ClusterOptions} options */
  static async #spawn(options) {
    const { description, stop } = await startProcess(toFlags(options));
    const cluster = new Cluster(description);
    cluster.#stop = stop;
    cluster.#hasReplay = options.replay !== undefined;
    return cluster;
  }

  /** @type {Api["createTopic"]} */
  async createTopic(name, partitions = 1, settings = {}) {
    const strings = Object.fromEntries(entriesOf("settings", settings).map(([key, value]) => [key, String(value)]));
    await call(this.#url, "create-topic", { name, partitions, settings: strings });
  }

  /** @type {Api["send"]} */
  async send(topic, value, options = {}) {
    checkOptions(options, ["key", "headers", "partition"]);
    const entries = entriesOf("headers", options.headers ?? {});
    const headers = entries.map(([key, data]) => ({ key, value_base64: encode(data) }));
    const record = { key_base64: encode(options.key ?? null), value_base64: encode(value), headers };
    return await call(this.#url, "send", { topic, partition: options.partition, ...record });
  }

  /** @type {Api["waitFor"]} */
  async waitFor(topic, expected = {}) {
    return await this.#expect("wait-for", topic, expected);
  }

  /** @type {Api["assertAtLeastOnce"]} */
  async assertAtLeastOnce(topic, expected) {
    return await this.#expect("assert-delivered", topic, expected);
  }

  /** @type {Api["fault"]} */
  async fault(request, effect, fields) {
    await call(this.#url, "fault", { ...fields, request, effect });
  }

  /** @type {Api["failNext"]} */
  async failNext(request, times = 1, fields = {}) {
    if (typeof times !== "number") throw new TypeError(`times must be a number, as in failNext("${request}", 3)`);
    await this.fault(request, "refuse", { times, ...fields });
  }

  /** @type {Api["loseResponse"]} */
  async loseResponse(request, fields) {
    await this.fault(request, "lose-response", fields);
  }

  async endFaults() {
    await call(this.#url, "end-faults", {});
  }

  /** @type {Api["spare"]} */
  async spare(requests) {
    await call(this.#url, "spare", { requests });
  }

  /** @type {Api["only"]} */
  async only(requests) {
    await call(this.#url, "only", { requests });
  }

  /** @type {Api["leader"]} */
  async leader(topic, partition = 0) {
    return (await call(this.#url, "leader", { topic, partition })).node;
  }

  /** @type {Api["kill"]} */
  async kill(node) {
    await call(this.#url, "kill", { node });
  }

  /** @type {Api["restart"]} */
  async restart(node) {
    await call(this.#url, "restart", { node });
  }

  /** @type {Api["isolate"]} */
  async isolate(node) {
    await call(this.#url, "isolate", { node });
  }

  /** @type {Api["heal"]} */
  async heal(node) {
    await call(this.#url, "heal", { node });
  }

  /** @type {Api["expireMember"]} */
  async expireMember(group, member) {
    await call(this.#url, "expire-member", { group, member });
  }

  /** @type {Api["advance"]} */
  async advance(ms) {
    await call(this.#url, "advance", { ms });
  }

  async timeline() {
    return await call(this.#url, "timeline");
  }

  async close() {
    const stop = this.#stop;
    if (!stop) return;
    this.#stop = undefined;
    this.#owner?.ownClusters.delete(this.#url);
    try {
      await tracker.removeCluster(this.#url);
      await this.#owner?.endOn(this.#url);
      await this.#checkReplay();
    } finally {
      await stop();
    }
  }

  async #checkReplay() {
    // A test that ended early may not have reached the fault.
    const hasEndedEarly = this.#owner && this.#owner.outcome().status !== "passed";
    if (!this.#hasReplay || hasEndedEarly) return;
    const response = await call(this.#url, "check-replay", {});
    if (response.replay_error) throw new Error(response.replay_error);
  }

  /**
   * @param {string} command
   * @param {string} topic
   * @param {Expected} expected
   * @returns {Promise<StoredRecord[]>}
   */
  async #expect(command, topic, expected) {
    checkOptions(expected, ["count", "values", "keys", "timeoutMs", "fromBeginning", "context"]);
    for (const [name, value] of Object.entries(expected)) {
      if (["count", "values", "keys"].includes(name) && (value === undefined || value === null)) {
        throw new TypeError(`${name} is ${value}: pass a value, or omit the option`);
      }
      if (["values", "keys"].includes(name) && !Array.isArray(value)) {
        throw new TypeError(`${name} must be an array, such as ["a"] or [...set]`);
      }
    }
    // Among concurrent tests, the oldest one's records include those of the real caller.
    const callers = tracker.callers(expected.context).filter((caller) => caller.hasBegunOn(this.#url));
    const test = callers[0] ?? this.#owner;
    const fields = {
      topic,
      test: test?.name,
      count: expected.count,
      values_base64: expected.values?.map(encode),
      keys_base64: expected.keys?.map(encode),
      timeout_ms: expected.timeoutMs ?? WAIT_TIMEOUT_MS,
      from_beginning: expected.fromBeginning,
    };
    // `waitFor` is exempt, because a test may race it against another promise.
    if (command === "assert-delivered" && callers.length === 1) test.pendingAssertions.add(fields);
    try {
      const { records } = await call(this.#url, command, fields, fields.timeout_ms);
      return records.map(decodeRecord);
    } finally {
      test?.pendingAssertions.delete(fields);
    }
  }
}

function warnIfUnmarked() {
  if (tracker.hasAdapter || !RUNNER_VARIABLES.some((name) => process.env[name])) return;
  const risk = "tests that share this cluster see each other's records and faults";
  process.stderr.write(`highwater: warning: ${risk}. To separate them, ${SETUP_HELP}\n`);
}

/** @param {ClusterOptions} options */
function toFlags(options) {
  checkOptions(options, ["nodes", "settings", "replay", "port", "tls", "credentials", "webUi"]);
  const flags = entriesOf("settings", options.settings ?? {}).map(([name, value]) => `--set=${name}=${value}`);
  for (const name of /** @type {const} */ (["nodes", "replay", "port", "credentials"])) {
    if (options[name] !== undefined) flags.push(`--${name}=${options[name]}`);
  }
  if (options.tls) flags.push("--tls");
  if (options.webUi) flags.push("--web-ui");
  return flags;
}

/**
 * Rejects misspelled options, which would otherwise weaken a test silently.
 * @param {object} options
 * @param {string[]} known
 */
function checkOptions(options, known) {
  const usage = `pass an object with any of ${known.join(", ")}`;
  if (!isPlainObject(options)) throw new TypeError(usage);
  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown) throw new TypeError(`unknown option ${unknown}: ${usage}`);
}

/**
 * False for a Map, a Set or a Promise, which `Object.entries` treats as empty.
 * @param {unknown} value
 */
function isPlainObject(value) {
  return Object.prototype.toString.call(value) === "[object Object]";
}

/**
 * @param {string} name
 * @param {Record<string, T>} object
 * @template T
 */
function entriesOf(name, object) {
  if (!isPlainObject(object)) throw new TypeError(`${name} must be a plain object`);
  return Object.entries(object);
}

/** @param {Data | null} data */
function encode(data) {
  if (data === null) return null;
  if (typeof data !== "string" && !ArrayBuffer.isView(data)) {
    throw new TypeError(`expected a string or a Buffer, got ${typeof data}: serialize it first, as with JSON.stringify`);
  }
  const bytes = typeof data === "string" ? Buffer.from(data) : Buffer.from(data.buffer, data.byteOffset, data.byteLength);
  return bytes.toString("base64");
}

/**
 * @param {{ partition: number, offset: number, key_base64: string | null, value_base64: string | null,
 *   headers: { key: string, value_base64: string | null }[] }} record
 * @returns {StoredRecord}
 */
function decodeRecord(record) {
  return {
    partition: record.partition,
    offset: record.offset,
    key: decode(record.key_base64),
    value: decode(record.value_base64),
    headers: record.headers.map((header) => ({ key: header.key, value: decode(header.value_base64) })),
  };
}

/** @param {string | null} base64 */
function decode(base64) {
  return base64 === null ? null : Buffer.from(base64, "base64");
}

module.exports = { Cluster };

// The scenarios of ../README.md for KafkaJS. The argument names the scenario.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import kafkajs from "kafkajs";

/** @import { Consumer, ConsumerConfig, KafkaMessage, Producer, ProducerConfig, SASLOptions, Transaction } from "kafkajs" */

const TIMEOUT_MS = 120_000;
// The default of five retries can run out before a loaded machine has elected a leader.
const retry = { retries: 120, maxRetryTime: 1000 };
const topic = variable("TOPIC");
const password = variable("PASSWORD");
const app = client({ mechanism: "scram-sha-512", username: "app", password });

async function produce() {
  const producer = await connectProducer();
  const sent = [];
  // KafkaJS has no other codec built in.
  for (const compression of [kafkajs.CompressionTypes.None, kafkajs.CompressionTypes.GZIP]) {
    const keys = Array.from({ length: 20 }, (_, index) => `${compression}-${index}`);
    const headers = { codec: Buffer.of(compression) };
    const messages = keys.map((key) => ({ key: Buffer.from(key), value: Buffer.from(key.repeat(50)), headers }));
    await producer.send({ topic, compression, messages: messages.map((message) => ({ ...message, partition: 0 })) });
    sent.push(...messages);
  }
  const records = await readThrough(String(sent.at(-1)?.value));
  assert.deepEqual(
    records.map(({ offset, key, value, headers }) => ({ offset, key, value, headers })),
    sent.map((message, index) => ({ offset: String(index), ...message })),
  );
}

async function groups() {
  const members = await Promise.all([join({ groupId: topic }), join({ groupId: topic })]);
  await waitUntil("each member has one partition", () => members.every((member) => member.partitions.length === 1));
  assert.deepEqual(members.flatMap((member) => member.partitions).sort(), [0, 1]);
  const producer = await connectProducer();
  for (const { consumer, partitions: [partition], records } of members) {
    await send(producer, `old-${partition}`, partition);
    await waitUntil("the record arrives", () => records.length >= 1);
    assert.deepEqual(values(records), [`old-${partition}`]);
    await consumer.commitOffsets([{ topic, partition, offset: "1" }]);
  }
  await Promise.all(members.map((member) => member.consumer.disconnect()));

  await send(producer, "new-0", 0);
  await send(producer, "new-1", 1);
  const successor = await join({ groupId: topic });
  await waitUntil("the records arrive", () => successor.records.length >= 2);
  assert.deepEqual(values(successor.records).sort(), ["new-0", "new-1"]);
}

async function transactions() {
  const input = `${topic}-input`;
  const producer = await connectProducer({ transactionalId: topic });
  /** @type {(value: string, offset: string) => Promise<Transaction>} */
  const begin = async (value, offset) => {
    const transaction = await producer.transaction();
    await send(transaction, value);
    const topics = [{ topic: input, partitions: [{ partition: 0, offset }] }];
    await transaction.sendOffsets({ consumerGroupId: topic, topics });
    return transaction;
  };
  await (await begin("committed", "1")).commit();
  await (await begin("aborted", "2")).abort();

  const fenced = await begin("fenced", "2");
  const successor = await connectProducer({ transactionalId: topic });
  const last = await successor.transaction();
  // KafkaJS sends a version of EndTxn that predates PRODUCER_FENCED.
  await assert.rejects(fenced.commit(), hasErrorType("INVALID_PRODUCER_EPOCH"));
  await send(last, "last");
  await last.commit();

  const admin = app.admin();
  await admin.connect();
  const [{ partitions }] = await admin.fetchOffsets({ groupId: topic, topics: [input] });
  assert.equal(partitions.find(({ partition }) => partition === 0)?.offset, "1");
  assert.deepEqual(values(await readThrough("last")), ["committed", "last"]);
  const uncommitted = await readThrough("last", { readUncommitted: true });
  assert.deepEqual(values(uncommitted), ["committed", "aborted", "fenced", "last"]);
}

async function administration() {
  const admin = app.admin();
  await admin.connect();
  assert.deepEqual((await admin.describeCluster()).brokers.map((broker) => broker.nodeId).sort(), [1, 2, 3]);
  const topics = [{ topic, numPartitions: 1, replicationFactor: 3 }];
  const creation = { topics, waitForLeaders: false, timeout: TIMEOUT_MS };
  assert.equal(await admin.createTopics(creation), true);
  assert.equal(await admin.createTopics(creation), false, "the topic already exists");

  await admin.createPartitions({ topicPartitions: [{ topic, count: 2 }], timeout: TIMEOUT_MS });
  await waitUntil("two partitions have three replicas each", async () => {
    const [{ partitions }] = (await admin.fetchTopicMetadata({ topics: [topic] })).topics;
    return partitions.length === 2 && partitions.every(({ replicas }) => replicas.length === 3);
  });

  const resource = { type: kafkajs.ConfigResourceTypes.TOPIC, name: topic };
  const configEntries = [{ name: "retention.ms", value: "7200000" }];
  await admin.alterConfigs({ validateOnly: false, resources: [{ ...resource, configEntries }] });
  await waitUntil("the retention has changed", async () => {
    const query = { includeSynonyms: false, resources: [{ ...resource, configNames: ["retention.ms"] }] };
    return (await admin.describeConfigs(query)).resources[0].configEntries[0].configValue === "7200000";
  });

  await admin.deleteTopics({ topics: [topic], timeout: TIMEOUT_MS });
  await waitUntil("the topic is deleted", async () => !(await admin.listTopics()).includes(topic));
}

async function security() {
  const rejected = client({ mechanism: "scram-sha-512", username: "app", password: "wrong" });
  await assert.rejects(rejected.admin().connect(), { name: "KafkaJSSASLAuthenticationError" });

  const reader = client({ mechanism: "scram-sha-256", username: "reader", password });
  // An idempotent producer would already be denied its producer id, and would never send the record.
  const denied = await connectProducer({ idempotent: false }, reader);
  await assert.rejects(send(denied, "denied"), hasErrorType("TOPIC_AUTHORIZATION_FAILED"));
  await send(await connectProducer(), "allowed");
  assert.deepEqual(values(await readThrough("allowed", {}, reader)), ["allowed"]);
}

async function failover() {
  const producer = await connectProducer();
  const expected = Array.from({ length: 300 }, (_, index) => String(index));
  for (let start = 0; start < 300; start += 10) {
    // KafkaJS keeps the order only with one request at a time. The kill races with the request that follows.
    if (start === 110) setImmediate(() => process.kill(Number(variable("LEADER_PID")), "SIGKILL"));
    await producer.send({ topic, messages: expected.slice(start, start + 10).map((value) => ({ value, partition: 0 })) });
  }
  assert.deepEqual(values(await readThrough("299")), expected);
}

/** @param {string} name */
function variable(name) {
  return process.env[name] ?? assert.fail(`${name} is not set`);
}

/** @param {SASLOptions} sasl */
function client(sasl) {
  return new kafkajs.Kafka({
    brokers: variable("BOOTSTRAP").split(","),
    ssl: { ca: readFileSync(variable("CA_FILE")) },
    sasl,
    retry,
    connectionTimeout: 30_000,
    authenticationTimeout: 30_000,
    logLevel: kafkajs.logLevel.ERROR,
  });
}

/** @param {ProducerConfig} overrides */
async function connectProducer(overrides = {}, kafka = app) {
  const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1, retry, ...overrides });
  await producer.connect();
  return producer;
}

/**
 * @param {Producer | Transaction} sender
 * @param {string} value
 */
function send(sender, value, partition = 0) {
  return sender.send({ topic, messages: [{ value, partition }] });
}

/**
 * Starts a group member, whose `partitions` and `records` are updated in the background.
 * @param {ConsumerConfig} settings
 */
async function join(settings, kafka = app) {
  const consumer = kafka.consumer({ maxWaitTimeInMs: 250, heartbeatInterval: 500, retry, ...settings });
  /** @type {{ consumer: Consumer, partitions: number[], records: KafkaMessage[] }} */
  const member = { consumer, partitions: [], records: [] };
  consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => {
    member.partitions = payload.memberAssignment[topic] ?? [];
  });
  await consumer.connect();
  await consumer.subscribe({ topics: [topic], fromBeginning: true });
  await consumer.run({ autoCommit: false, eachMessage: async ({ message }) => void member.records.push(message) });
  return member;
}

/**
 * Reads the topic from its start until `lastValue` arrives.
 * @param {string} lastValue
 * @param {Partial<ConsumerConfig>} overrides
 */
async function readThrough(lastValue, overrides = {}, kafka = app) {
  const { consumer, records } = await join({ groupId: `${topic}-reader`, ...overrides }, kafka);
  await waitUntil("the records arrive", () => values(records).includes(lastValue));
  await consumer.disconnect();
  return records;
}

/** @param {KafkaMessage[]} records */
function values(records) {
  return records.map((record) => String(record.value));
}

/**
 * Returns a predicate for a protocol error, which KafkaJS may have wrapped in other errors.
 * @param {string} type
 * @returns {(error: unknown) => boolean}
 */
function hasErrorType(type) {
  return (error) => error instanceof Error && (("type" in error && error.type === type) || hasErrorType(type)(error.cause));
}

/**
 * @param {string} description
 * @param {() => boolean | Promise<boolean>} condition
 */
async function waitUntil(description, condition) {
  const deadline = performance.now() + TIMEOUT_MS;
  while (performance.now() < deadline) {
    try {
      if (await condition()) return;
    } catch (error) {
      // A broker may not have learned of a new topic yet.
      if (!hasErrorType("UNKNOWN_TOPIC_OR_PARTITION")(error)) throw error;
    }
    await setTimeout(50);
  }
  assert.fail(`timed out waiting until ${description}`);
}

/** @type {Record<string, () => Promise<void>>} */
const scenarios = { produce, groups, transactions, administration, security, failover };
await scenarios[process.argv[2]]();
// Open connections would keep the process alive.
process.exit(0);

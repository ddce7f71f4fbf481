// The calls of a cluster, with KafkaJS as the code under test.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { describe, test } from "node:test";
import { Kafka, logLevel } from "kafkajs";
import { Cluster } from "highwater-test";
import "highwater-test/node-test";

/**
 * @param {string[]} brokers
 * @param {string} value
 */
async function produce(brokers, value) {
  const producer = new Kafka({ brokers, logLevel: logLevel.NOTHING }).producer();
  await producer.connect();
  await producer.send({ topic: "orders", messages: [{ value }] }).finally(() => producer.disconnect());
}

test("bytes, headers and tombstones round-trip", async () => {
  const kafka = await Cluster.forTest({ settings: { "num.partitions": 2 }, tls: true, credentials: "ada:secret" });
  const key = Buffer.from([0xff]);
  const position = await kafka.send("users", null, { key, headers: { a: "ä" }, partition: 1 });
  assert.deepEqual(position, { partition: 1, offset: 0 });
  assert.deepEqual(await kafka.waitFor("users", { keys: [key] }), [
    { partition: 1, offset: 0, key, value: null, headers: [{ key: "a", value: Buffer.from("ä") }] },
  ]);
});

test("faults hit only the main address until they end", async () => {
  const kafka = await Cluster.forTest();
  await kafka.createTopic("orders", 1, { "retention.ms": 600_000 });
  await kafka.failNext("Produce", 100, { error: "UNKNOWN_SERVER_ERROR" });
  await produce(kafka.faultFreeBrokers, "pizza");
  await assert.rejects(produce(kafka.brokers, "salad"));
  await kafka.endFaults();
  await produce(kafka.brokers, "pizza");
  assert.equal((await kafka.assertAtLeastOnce("orders", { values: ["pizza"] })).length, 2);
  const assertion = kafka.assertAtLeastOnce("orders", { values: ["pizza", "salad"], timeoutMs: 50 });
  await assert.rejects(assertion, /^Error: assertAtLeastOnce: .*salad/s);
});

test("another node takes over", async () => {
  const kafka = await Cluster.forTest({ nodes: 3 });
  await kafka.createTopic("orders");
  const leader = await kafka.leader("orders");
  await kafka.kill(leader);
  assert.notEqual(await kafka.leader("orders"), leader);
  await kafka.restart(leader);
  await kafka.isolate(leader);
  await kafka.heal(leader);
  await kafka.advance(1000);
  await kafka.send("orders", "pizza");
  assert.equal((await kafka.timeline()).records.length, 1);
});

describe("concurrent tests have their own clusters", { concurrency: true }, () => {
  for (const name of ["first", "second"]) {
    test(name, async (context) => {
      const kafka = await Cluster.forTest({ context });
      assert.equal((await kafka.send("orders", name)).offset, 0);
    });
  }
});

test("invalid arguments are reported", async () => {
  await assert.rejects(Cluster.start({ settings: { "num.partitions": "many" } }), /num\.partitions/);
  await assert.rejects(Cluster.attach(), /no cluster to attach to/);
  const kafka = await Cluster.forTest();
  await assert.rejects(kafka.expireMember("billing", "ada"), /no member ada/);
  // @ts-expect-error
  await assert.rejects(kafka.waitFor("orders", { value: "pizza" }), /unknown option value/);
  // @ts-expect-error
  await assert.rejects(kafka.waitFor("orders", 3), /pass an object/);
  // @ts-expect-error
  await assert.rejects(kafka.send("orders", [1]), /JSON\.stringify/);
  // @ts-expect-error
  await assert.rejects(kafka.waitFor("orders", { keys: new Set("a") }), /keys must be an array/);
  // @ts-expect-error
  await assert.rejects(kafka.failNext("Produce", { times: 3 }), /times must be a number/);
});

test("an open cluster does not keep its process alive, and warns if the runner does not mark tests", () => {
  const env = { ...process.env, JEST_WORKER_ID: "1" };
  const script = "require('highwater-test').Cluster.start()";
  const run = spawnSync(process.execPath, ["--eval", script], { env, timeout: 60_000, encoding: "utf8" });
  assert.equal(run.status, 0);
  assert.match(run.stderr, /add the line for your test runner/);
});

test("subtests on their parent's cluster have their own records and faults", async (context) => {
  const kafka = await Cluster.forTest();
  await kafka.createTopic("orders");
  for (const value of ["first", "second"]) {
    await context.test(value, async () => {
      await produce(kafka.brokers, value);
      await kafka.assertAtLeastOnce("orders", { values: [value] });
      await kafka.kill(1);
    });
  }
  await kafka.assertAtLeastOnce("orders", { values: ["first", "second"] });
});

for (const value of ["first", "second"]) {
  test("a test with a repeated title sees the records of its subtests", async (context) => {
    const kafka = await Cluster.forTest();
    await context.test("sends", async () => {
      await kafka.send("orders", value);
    });
    await kafka.assertAtLeastOnce("orders", { values: [value] });
  });
}

test("an argument that JSON would drop is refused", async () => {
  const kafka = await Cluster.forTest();
  await assert.rejects(kafka.waitFor("orders", { keys: undefined }), /keys is undefined/);
  await assert.rejects(kafka.waitFor("orders", { count: NaN }), /count is NaN/);
  // @ts-expect-error
  await assert.rejects(kafka.waitFor("orders", Promise.resolve({ count: 2 })), /pass an object/);
  // @ts-expect-error
  await assert.rejects(kafka.send("orders", "pizza", { headers: new Map() }), /plain object/);
});

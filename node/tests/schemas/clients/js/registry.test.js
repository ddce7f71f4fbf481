// Tests of the registry with KafkaJS and its registry client. SCHEMA_REGISTRY and BOOTSTRAP are the addresses.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import process from "node:process";
import { test } from "node:test";

import { COMPATIBILITY, SchemaRegistry, SchemaType } from "@kafkajs/confluent-schema-registry";
import kafkajs from "kafkajs";

const { SCHEMA_REGISTRY: host, BOOTSTRAP: bootstrap } = process.env;
assert.ok(host && bootstrap, "SCHEMA_REGISTRY and BOOTSTRAP must be set");

/** A new client has an empty cache, so it must ask the registry. */
const connect = () => new SchemaRegistry({ host });
const unique = () => `js_${randomBytes(6).toString("hex")}`;

/** @type {(name: string, ...fields: object[]) => { type: SchemaType.AVRO, schema: string }} */
const avro = (name, ...fields) => ({
  type: SchemaType.AVRO,
  schema: JSON.stringify({ type: "record", namespace: "rides", name, fields }),
});

/** @param {Buffer} value */
const decode = async (value) => JSON.parse(JSON.stringify(await connect().decode(value)));

test("a consumer that knows no schema reads records of all three types", { timeout: 60_000 }, async (t) => {
  const [registry, topic, ride] = [connect(), unique(), { city: "Zürich" }];
  const proto = `syntax = "proto3"; package ${topic}; message Ride { string city = 1; }`;
  const json = JSON.stringify({ title: topic, type: "object", properties: { city: { type: "string" } } });
  const registered = [
    await registry.register(avro(topic, { name: "city", type: "string" })),
    await registry.register({ type: SchemaType.PROTOBUF, schema: proto }, { subject: unique() }),
    await registry.register({ type: SchemaType.JSON, schema: json }, { subject: unique() }),
  ];
  const values = await Promise.all(registered.map(({ id }) => connect().encode(id, ride)));

  const kafka = new kafkajs.Kafka({ brokers: bootstrap.split(","), logLevel: kafkajs.logLevel.NOTHING });
  const [admin, producer] = [kafka.admin(), kafka.producer()];
  const consumer = kafka.consumer({ groupId: topic, maxWaitTimeInMs: 100 });
  for (const client of [admin, producer, consumer]) {
    t.after(() => client.disconnect());
    await client.connect();
  }
  await admin.createTopics({ topics: [{ topic, numPartitions: 1 }] });
  await producer.send({ topic, messages: values.map((value) => ({ value })) });
  await consumer.subscribe({ topic, fromBeginning: true });
  /** @type {Buffer[]} */
  const received = [];
  await new Promise((resolve, reject) => {
    /** @type {import("kafkajs").EachMessageHandler} */
    const eachMessage = async ({ message }) => {
      if (message.value) received.push(message.value);
      if (received.length === values.length) resolve(undefined);
    };
    consumer.run({ eachMessage }).catch(reject);
  });
  assert.deepEqual(await Promise.all(received.map(decode)), [ride, ride, ride]);
});

test("the first registration sets the level, and later ones must satisfy it", async () => {
  const subject = unique();
  const options = { subject, compatibility: COMPATIBILITY.FULL };
  const fare = { name: "fare", type: "int" };
  const first = await connect().register(avro(subject, fare), options);
  await assert.rejects(connect().register(avro(subject, fare), { subject }), /BACKWARD != FULL/);
  await assert.rejects(connect().register(avro(subject, fare, { name: "tip", type: "int" }), options), { status: 409 });

  const second = await connect().register(avro(subject, fare, { name: "tip", type: "int", default: 0 }), options);
  assert.equal(await connect().getLatestSchemaId(subject), second.id);
  assert.equal(await connect().getRegistryId(subject, 1), first.id);
  assert.equal(await connect().getRegistryIdBySchema(subject, avro(subject, fare)), first.id);
});

test("a reader follows the references of a schema", async () => {
  const [place, rider] = [unique(), unique()];
  await connect().register(avro(place, { name: "city", type: "string" }), { subject: place });
  const references = [{ name: `rides.${place}`, subject: place, version: 1 }];
  const { id } = await connect().register({ ...avro(rider, { name: "home", type: `rides.${place}` }), references });
  const record = { home: { city: "Bern" } };
  assert.deepEqual(await decode(await connect().encode(id, record)), record);
});

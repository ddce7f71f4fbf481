// Bills each order. KafkaJS commits it after the handler has returned.
const { Kafka } = require("kafkajs");

async function bill() {
  const kafka = new Kafka({ brokers: process.env.KAFKA_BROKERS.split(",") });
  const producer = kafka.producer();
  const consumer = kafka.consumer({ groupId: "billing" });
  // Where KafkaJS does not restart the consumer, the service exits, to be started again.
  consumer.on(consumer.events.CRASH, ({ payload }) => {
    if (!payload.restart) process.exit(1);
  });
  await producer.connect();
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  await consumer.run({
    eachMessage: ({ message }) => producer.send({ topic: "invoices", messages: [{ key: message.key, value: "billed" }] }),
  });
}

bill();

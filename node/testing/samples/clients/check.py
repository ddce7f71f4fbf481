"""The test of every service here: each order gets an invoice, at least once."""

import os
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition

TIMEOUT_SECONDS = 25

cluster = {"bootstrap.servers": os.environ["KAFKA_BROKERS"], "client.id": "check"}
unbilled = {str(number).encode() for number in range(6)}

producer = Producer({**cluster, "enable.idempotence": True})
for key in sorted(unbilled):
    producer.produce("orders", "pizza", key)
producer.flush()

consumer = Consumer({**cluster, "group.id": "check", "enable.auto.commit": False})
consumer.assign([TopicPartition("invoices", 0, 0)])
deadline = time.monotonic() + TIMEOUT_SECONDS
while unbilled and time.monotonic() < deadline:
    unbilled -= {invoice.key() for invoice in consumer.consume(timeout=0.1)}
consumer.close()
if unbilled:
    sys.exit(f"not billed: {sorted(unbilled)}")

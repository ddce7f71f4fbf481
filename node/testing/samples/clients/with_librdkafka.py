"""Bills each order, and then commits it. After an error it leaves its group and exits, to be started again."""

import os
from contextlib import closing

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer


def raise_error(error: KafkaError | None, _: Message) -> None:
    if error:
        raise KafkaException(error)


cluster = {"bootstrap.servers": os.environ["KAFKA_BROKERS"]}
group = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
producer = Producer(cluster)
with closing(Consumer({**cluster, **group})) as consumer:
    consumer.subscribe(["orders"])
    while True:
        order = consumer.poll(1)
        if order is not None and not order.error():
            producer.produce("invoices", "billed", order.key(), on_delivery=raise_error)
            producer.flush()
            consumer.commit(message=order, asynchronous=False)

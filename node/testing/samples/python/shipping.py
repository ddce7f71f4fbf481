"""A service that makes a shipment of each order. MISTAKE=1 enables the bug."""

import os

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer


def ship(producer: Producer, order: Message) -> None:
    outcome: list[KafkaError | None] = []
    producer.produce("shipments", "ship", order.key(), on_delivery=lambda error, _: outcome.append(error))
    producer.flush()
    if outcome[0]:
        raise KafkaException(outcome[0])


def handle(consumer: Consumer, producer: Producer, order: Message) -> None:
    if os.environ.get("MISTAKE"):
        consumer.commit(message=order, asynchronous=False)
        ship(producer, order)
    else:
        ship(producer, order)
        consumer.commit(message=order, asynchronous=False)


def run(bootstrap: str, orders: int) -> None:
    """Processes this many orders. After any error the service starts again, as it would under a supervisor."""
    common = {"bootstrap.servers": bootstrap, "client.id": "shipper"}
    group = {"group.id": "shipping", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    low_latency = {"fetch.wait.max.ms": 100, "enable.partition.eof": True}
    while True:
        producer = Producer(common)
        consumer = Consumer({**common, **group, **low_latency})
        consumer.subscribe(["orders"])
        try:
            while (order := consumer.poll()) is not None and order.offset() != orders:
                if not order.error():
                    handle(consumer, producer, order)
            return
        except KafkaException as error:
            print(f"the service starts again: {error}")
        finally:
            consumer.close()

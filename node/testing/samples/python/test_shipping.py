import shipping
from confluent_kafka import Consumer, Producer, TopicPartition
from highwater import Cluster

ORDERS = [f"order-{number}".encode() for number in range(1, 9)]


def test_every_order_is_shipped(kafka: Cluster) -> None:
    kafka.create_topic("orders")
    kafka.create_topic("shipments")
    shop = Producer({"bootstrap.servers": kafka.bootstrap, "client.id": "shop", "enable.idempotence": True})
    for order in ORDERS:
        shop.produce("orders", "paid", order)
    shop.flush()

    shipping.run(kafka.bootstrap, len(ORDERS))

    shop.produce("shipments", "the end")
    shop.flush()
    assert shipped(kafka) == set(ORDERS)


def shipped(kafka: Cluster) -> set[bytes]:
    own = {"client.id": "warehouse", "group.id": "warehouse", "enable.auto.commit": False}
    warehouse = Consumer({"bootstrap.servers": kafka.bootstrap, **own})
    warehouse.assign([TopicPartition("shipments", 0, 0)])
    keys = set()
    while (shipment := warehouse.poll()).value() != b"the end":
        if not shipment.error():
            keys.add(shipment.key())
    warehouse.close()
    return keys

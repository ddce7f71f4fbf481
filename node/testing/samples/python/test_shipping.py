import shipping
from highwater import Cluster

ORDERS = [f"order-{number}" for number in range(1, 9)]


def test_every_order_is_shipped(kafka: Cluster) -> None:
    kafka.create_topic("orders")
    kafka.create_topic("shipments")
    for order in ORDERS:
        kafka.send("orders", "paid", key=order)

    shipping.run(kafka.bootstrap, len(ORDERS))

    kafka.end_faults()
    # The service has finished, so a missing shipment is not worth the default wait of 30 seconds.
    kafka.assert_at_least_once("shipments", keys=ORDERS, timeout=1)

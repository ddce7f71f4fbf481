"""The test of every service here: each order gets an invoice, at least once."""

from highwater import Cluster

ORDERS = [str(number) for number in range(6)]

kafka = Cluster.attach()
for order in ORDERS:
    kafka.send("orders", "pizza", key=order)
kafka.assert_at_least_once("invoices", keys=ORDERS)

"""Bills each order, and then commits it. After an error it leaves its group and exits, to be started again."""

import asyncio
import os

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer


async def bill(brokers: str) -> None:
    group = {"group_id": "billing", "auto_offset_reset": "earliest", "enable_auto_commit": False}
    async with (
        AIOKafkaProducer(bootstrap_servers=brokers) as invoices,
        AIOKafkaConsumer("orders", bootstrap_servers=brokers, **group) as orders,
    ):
        async for order in orders:
            await invoices.send_and_wait("invoices", key=order.key, value=b"billed")
            await orders.commit()


asyncio.run(bill(os.environ["KAFKA_BROKERS"]))

#!/usr/bin/env python3
"""Moves a Java application under load from a Kafka with SASL_SSL to three nodes, and measures how long its writer pauses.

The mirror's user may only read and describe, and trusts Kafka by a JKS store. The application is MirrorMove.java. It closes its
clients before the promotion and opens new ones afterwards, in the same JVM. An order that is lost or billed twice is an error.
"""

import argparse
import collections
import subprocess
import tempfile
import time
from pathlib import Path

from brokers import Broker, Paths, running, start_highwater, start_kafka
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

PARTITIONS = 6
WAIT_SECONDS_MAX = 60
LOGIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
# The listener named SSL demands a login. On the other one, this script is a super user.
KAFKA_SETTINGS = {
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SASL_SSL,CONTROLLER:PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.ssl.plain.sasl.jaas.config": f'{LOGIN} user_shop="shop-secret" user_mirror="mirror-secret";',
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
PERMISSIONS = [
    "--user shop --operation all --topic * --group * --transactional-id *",
    "--user mirror --operation read,describe-configs --topic *",
    "--user mirror --operation describe --group *",
    "--user mirror --operation describe,describe-configs --cluster",
]


class Application:
    def __init__(self, paths: Paths) -> None:
        command = paths.java(str(Path(__file__).with_name("MirrorMove.java")), "-Xmx512m", "-XX:TieredStopAtLevel=1")
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def call(self, command: str) -> int:
        assert self.process.stdin and self.process.stdout
        print(command, file=self.process.stdin, flush=True)
        response = self.process.stdout.readline()
        if not response:
            raise SystemExit("the application has ended")
        return int(response)


def highwater(paths: Paths, broker: Broker, argv: str) -> None:
    subprocess.run([paths.highwater, *argv.split(), "-b", broker.address], check=True, timeout=WAIT_SECONDS_MAX)


def client_file(paths: Paths, kafka: Broker, user: str) -> Path:
    file = paths.work / f"{user}.properties"
    file.write_text(
        f"bootstrap.servers={kafka.tls_address}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=PLAIN\n"
        f'sasl.jaas.config={LOGIN} username="{user}" password="{user}-secret";\n'
        f"ssl.truststore.location={paths.work / 'trust.jks'}\nssl.truststore.password=changeit\n"
    )
    return file


def prepare_source(paths: Paths, kafka: Broker) -> None:
    start_kafka(kafka, paths, 1, KAFKA_SETTINGS)
    store = ["-keystore", str(paths.work / "trust.jks"), "-storetype", "JKS", "-storepass", "changeit"]
    authority = str(paths.work / "secure" / "ca.pem")
    subprocess.run(["keytool", "-importcert", "-noprompt", "-file", authority, *store], check=True)
    for topic in ("shop.orders", "shop.invoices"):
        highwater(paths, kafka, f"topic create {topic} --partitions {PARTITIONS}")
    for permission in PERMISSIONS:
        highwater(paths, kafka, f"acl allow {permission}")


def invoices(target: Broker, target_count: int) -> collections.Counter[int]:
    """Counts the invoices per order. Reads until all have arrived, and then until two seconds pass without one."""
    reader = Consumer({"bootstrap.servers": target.address, "group.id": "judge", "enable.auto.commit": False})
    reader.assign([TopicPartition("shop.invoices", partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    billed: collections.Counter[int] = collections.Counter()
    last_received_at = time.monotonic()
    while time.monotonic() - last_received_at < (2 if len(billed) >= target_count else WAIT_SECONDS_MAX):
        for record in reader.consume(10_000, 0.2):
            # The writer continues while the group catches up. Its later orders are not checked.
            order = int(record.key() or b"-1")
            if order < target_count:
                billed[order] += 1
                last_received_at = time.monotonic()
    reader.close()
    return billed


def move(paths: Paths, kafka: Broker, target: Broker, application: Application, seconds: float) -> None:
    application.call(f"start {client_file(paths, kafka, 'shop')}")
    login = client_file(paths, kafka, "mirror")
    highwater(paths, target, f"mirror create old --from {kafka.tls_address} --source-config {login}")
    time.sleep(seconds)

    new_client = paths.work / "new.properties"
    new_client.write_text(f"bootstrap.servers={target.address}\n")
    before = application.call("stop")
    started_at = time.monotonic()
    highwater(paths, target, "mirror promote old")
    promotion_seconds = time.monotonic() - started_at
    pause_ms = application.call(f"start {new_client}")
    time.sleep(seconds)
    orders = application.call("stop")

    application.call(f"start {new_client}")
    billed = invoices(target, orders)
    if billed != collections.Counter(range(orders)):
        twice = sum(count > 1 for count in billed.values())
        raise SystemExit(f"of {orders} orders, {len(billed)} are billed, {twice} of them twice; {billed[-1]} aborted")
    print("\n| what | measured |\n| --- | --- |")
    print(f"| orders at Kafka, and at Highwater; each billed once | {before:,}; {orders - before:,} |")
    print(f"| `mirror promote` | {promotion_seconds:.1f} s |")
    print(f"| from the writer's last commit at Kafka to its first at Highwater | {pause_ms / 1000:.1f} s |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--highwater", default="highwater", help="the program")
    parser.add_argument("--kafka", type=Path, required=True, help="an unpacked Kafka")
    parser.add_argument("--dir", help="where the brokers write")
    parser.add_argument("--seconds", type=float, default=15, help="of load before the move, and after it")
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(dir=options.dir) as work,
        running("kafka") as kafka,
        running("highwater") as target,
    ):
        paths = Paths(options.highwater, options.kafka, Path(work).resolve())
        paths.make_keys()
        prepare_source(paths, kafka)
        start_highwater(target, paths, paths.highwater, 3)
        application = Application(paths)
        try:
            move(paths, kafka, target, application, options.seconds)
        finally:
            application.process.kill()
            application.process.wait()


if __name__ == "__main__":
    main()

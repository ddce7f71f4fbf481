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

from brokers import Broker, Place, running, start_highwater, start_kafka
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
RIGHTS = [
    "--user shop --operation all --topic * --group * --transactional-id *",
    "--user mirror --operation read,describe-configs --topic *",
    "--user mirror --operation describe --group *",
    "--user mirror --operation describe,describe-configs --cluster",
]


class Application:
    def __init__(self, place: Place) -> None:
        command = place.java(str(Path(__file__).with_name("MirrorMove.java")), "-Xmx512m", "-XX:TieredStopAtLevel=1")
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def ask(self, command: str) -> int:
        assert self.process.stdin and self.process.stdout
        print(command, file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline()
        if not answer:
            raise SystemExit("the application has ended")
        return int(answer)


def highwater(place: Place, broker: Broker, words: str) -> None:
    subprocess.run([place.highwater, *words.split(), "-b", broker.address], check=True, timeout=WAIT_SECONDS_MAX)


def client_file(place: Place, kafka: Broker, user: str) -> Path:
    file = place.work / f"{user}.properties"
    file.write_text(
        f"bootstrap.servers={kafka.tls_address}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=PLAIN\n"
        f'sasl.jaas.config={LOGIN} username="{user}" password="{user}-secret";\n'
        f"ssl.truststore.location={place.work / 'trust.jks'}\nssl.truststore.password=changeit\n"
    )
    return file


def prepare_source(place: Place, kafka: Broker) -> None:
    start_kafka(kafka, place, 1, KAFKA_SETTINGS)
    store = ["-keystore", str(place.work / "trust.jks"), "-storetype", "JKS", "-storepass", "changeit"]
    authority = str(place.work / "secure" / "ca.pem")
    subprocess.run(["keytool", "-importcert", "-noprompt", "-file", authority, *store], check=True)
    for topic in ("shop.orders", "shop.invoices"):
        highwater(place, kafka, f"topic create {topic} --partitions {PARTITIONS}")
    for right in RIGHTS:
        highwater(place, kafka, f"acl allow {right}")


def invoices(ours: Broker, wanted: int) -> collections.Counter[int]:
    """How often each order was billed. It reads until all are there, and then until nothing has come for two seconds."""
    reader = Consumer({"bootstrap.servers": ours.address, "group.id": "judge", "enable.auto.commit": False})
    reader.assign([TopicPartition("shop.invoices", partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    billed: collections.Counter[int] = collections.Counter()
    heard_at = time.monotonic()
    while time.monotonic() - heard_at < (2 if len(billed) >= wanted else WAIT_SECONDS_MAX):
        for record in reader.consume(10_000, 0.2):
            # The writer goes on while the group catches up. Its later orders are not judged.
            order = int(record.key() or b"-1")
            if order < wanted:
                billed[order] += 1
                heard_at = time.monotonic()
    reader.close()
    return billed


def move(place: Place, kafka: Broker, ours: Broker, application: Application, seconds: float) -> None:
    application.ask(f"start {client_file(place, kafka, 'shop')}")
    login = client_file(place, kafka, "mirror")
    highwater(place, ours, f"mirror create old --from {kafka.tls_address} --source-config {login}")
    time.sleep(seconds)

    new_client = place.work / "new.properties"
    new_client.write_text(f"bootstrap.servers={ours.address}\n")
    before = application.ask("stop")
    began = time.monotonic()
    highwater(place, ours, "mirror promote old")
    promotion_seconds = time.monotonic() - began
    pause_ms = application.ask(f"start {new_client}")
    time.sleep(seconds)
    orders = application.ask("stop")

    application.ask(f"start {new_client}")
    billed = invoices(ours, orders)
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
        running("highwater") as ours,
    ):
        place = Place(options.highwater, options.kafka, Path(work).resolve())
        place.make_keys()
        prepare_source(place, kafka)
        start_highwater(ours, place, place.highwater, 3)
        application = Application(place)
        try:
            move(place, kafka, ours, application, options.seconds)
        finally:
            application.process.kill()
            application.process.wait()


if __name__ == "__main__":
    main()

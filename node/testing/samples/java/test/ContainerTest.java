import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import highwater.kafka.ConfluentKafkaContainer;
import highwater.kafka.KafkaContainer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.testcontainers.containers.Network;
import org.testcontainers.junit.jupiter.Container;
import org.testcontainers.junit.jupiter.Testcontainers;
import org.testcontainers.utility.DockerImageName;

/** A test for Testcontainers, in which only the imports of the containers have changed. */
@Testcontainers
class ContainerTest {
    @Container
    static final KafkaContainer KAFKA = new KafkaContainer(DockerImageName.parse("apache/kafka-native:3.8.0"))
            .withEnv("KAFKA_NUM_PARTITIONS", "4")
            .withEnv("KAFKA_HEAP_OPTS", "-Xmx1G")
            .withReuse(true);

    @Test
    void variablesBecomeSettings() {
        assertEquals(KAFKA.getHost() + ":" + KAFKA.getMappedPort(9092), KAFKA.getBootstrapServers());
        assertEquals(4, partitions(KAFKA.getBootstrapServers()));
        assertEquals(4, partitions(KAFKA.getFaultFreeBootstrapServers()));
    }

    @Test
    void aContainerRunsWithoutDocker() {
        assertTrue(KAFKA.isCreated() && KAFKA.isRunning());
        assertFalse(KAFKA.getDockerImageName().isEmpty());
        assertThrows(UnsupportedOperationException.class, KAFKA::getDockerClient);
    }

    @Test
    void theOtherClassesStartAndStop() {
        var confluent = new ConfluentKafkaContainer("confluentinc/cp-kafka:7.8.0");
        try (confluent; var older = new highwater.containers.KafkaContainer().withKraft()) {
            confluent.start();
            older.start();
            assertTrue(confluent.isRunning());
            assertEquals(1, partitions(confluent.getBootstrapServers()));
            assertEquals(1, partitions(older.getBootstrapServers()));
        }
        assertFalse(confluent.isRunning());
    }

    @Test
    void unsupportedCallsGiveAReason() {
        assertFailsWith("there is no container", () -> KAFKA.execInContainer("ls"));
        assertFailsWith("there is no container", KAFKA::getLogs);
        assertFailsWith("port 2181", () -> KAFKA.getMappedPort(2181));
        assertFailsWith("call start", fresh()::getBootstrapServers);
        assertFailsWith("containers cannot reach it", fresh().withNetwork(Network.SHARED)::start);
        assertFailsWith("--credentials", fresh().withEnv("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN")::start);
    }

    private static KafkaContainer fresh() {
        return new KafkaContainer("apache/kafka");
    }

    private static void assertFailsWith(String expected, Executable call) {
        String message = assertThrows(RuntimeException.class, call).getMessage();
        assertTrue(message.contains(expected), message);
    }

    private static int partitions(String bootstrap) {
        try (var shop = new KafkaProducer<String, String>(Earnings.settings(bootstrap, "shop"))) {
            return shop.partitionsFor("orders").size();
        }
    }
}

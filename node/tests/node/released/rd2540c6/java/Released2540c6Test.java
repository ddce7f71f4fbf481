import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import highwater.Cluster;
import highwater.Highwater;
import highwater.Service;
import highwater.TestMarks;
import highwater.kafka.ConfluentKafkaContainer;
import highwater.kafka.KafkaContainer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.containers.Network;
import org.testcontainers.containers.wait.strategy.WaitStrategy;
import org.testcontainers.images.builder.Transferable;
import org.testcontainers.lifecycle.Startable;
import org.testcontainers.lifecycle.TestLifecycleAware;
import org.testcontainers.utility.DockerImageName;
import org.testcontainers.utility.MountableFile;

/** Tests written against release d2540c6. They name each class, method and argument that it added. */
class Released2540c6Test {
    @Test
    @Highwater(tls = true, login = "alice:secret", page = true)
    void theAnnotationEnablesTlsAuthenticationAndTheWebUi(Cluster kafka) throws Exception {
        Map<String, Object> settings = kafka.clientSettings();
        assertEquals("SASL_SSL", settings.get("security.protocol"));
        assertTrue(kafka.schemaRegistry().startsWith("http"));
        Optional<String> page = kafka.page();
        assertTrue(page.isPresent());
        kafka.createTopic("orders", 1);
        try (var shop = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            assertEquals(0, shop.send(new ProducerRecord<>("orders", "pizza")).get().offset());
        }
    }

    @Test
    @Highwater
    void aServiceRestartsUntilItSucceeds(Cluster kafka, @TempDir Path dir) throws Exception {
        Path file = dir.resolve("address");
        String script = "[ -e \"$FILE\" ] || { echo \"$ADDRESS\" >\"$FILE\"; exit 3; }";
        Map<String, String> env = Map.of("FILE", file.toString(), "ADDRESS", "{bootstrap}");
        try (Service service = kafka.service(List.of("sh", "-c", script), env)) {
            service.await(Duration.ofSeconds(60));
            assertEquals(2, service.starts());
            assertEquals(service.bootstrap(), Files.readString(file).strip());
        }
        kafka.service("sleep", "600").close();
    }

    @Test
    void eachContainerStartsAndStopsWithoutDocker() {
        startAndStop(new KafkaContainer("apache/kafka"));
        startAndStop(new ConfluentKafkaContainer("confluentinc/cp-kafka:7.8.0"));
        startAndStop(new highwater.containers.KafkaContainer());
    }

    private static void startAndStop(GenericContainer<?> container) {
        try (container) {
            container.start();
            assertTrue(container.isCreated() && container.isRunning());
            assertEquals("127.0.0.1", container.getHost());
            assertTrue(container.getMappedPort(9092) > 0);
            assertFalse(container.getDockerImageName().isEmpty());
            assertThrows(UnsupportedOperationException.class, container::getDockerClient);
            container.stop();
            assertFalse(container.isRunning());
        }
    }

    /** Only compiled. Each assignment checks that the method returns Highwater's class and not its superclass. */
    static final class Shapes {
        DockerImageName image;
        MountableFile file;
        Transferable content;
        WaitStrategy strategy;
        Startable dependency;
        Class<TestMarks> listener;

        void apacheContainer() {
            KafkaContainer it = new KafkaContainer("apache/kafka");
            it = new KafkaContainer(image);
            it = it.withFlags("--nodes=1");
            it = it.withCopyFileToContainer(file, "/file");
            it = it.withCopyToContainer(content, "/file");
            it = it.withListener("kafka:19092");
            it = it.withListener("kafka:19092", () -> "kafka:19092");
            it = it.withEnv("TZ", "UTC");
            it = it.withEnv(Map.of("TZ", "UTC"));
            it = it.withReuse(true);
            it = it.withExposedPorts(9092, 9093);
            it = it.withStartupTimeout(Duration.ZERO);
            it = it.withStartupAttempts(1);
            it = it.waitingFor(strategy);
            it = it.withNetwork(Network.SHARED);
            it = it.withNetworkAliases("kafka");
            it = it.withLabel("key", "value");
            it = it.withLogConsumer(frame -> frame.getUtf8String());
            it = it.withCreateContainerCmdModifier(command -> command.withName("kafka"));
            it = it.dependsOn(dependency);
            Cluster cluster = it.getCluster();
            org.testcontainers.kafka.KafkaContainer parent = it;
            TestLifecycleAware lifecycle = it;
        }

        void confluentContainer() {
            ConfluentKafkaContainer it = new ConfluentKafkaContainer("confluentinc/cp-kafka");
            it = new ConfluentKafkaContainer(image);
            it = it.withFlags("--nodes=1");
            it = it.withCopyFileToContainer(file, "/file");
            it = it.withCopyToContainer(content, "/file");
            it = it.withListener("kafka:19092");
            it = it.withListener("kafka:19092", () -> "kafka:19092");
            it = it.withEnv("TZ", "UTC");
            it = it.withEnv(Map.of("TZ", "UTC"));
            it = it.withReuse(true);
            it = it.withExposedPorts(9092, 9093);
            it = it.withStartupTimeout(Duration.ZERO);
            it = it.withStartupAttempts(1);
            it = it.waitingFor(strategy);
            it = it.withNetwork(Network.SHARED);
            it = it.withNetworkAliases("kafka");
            it = it.withLabel("key", "value");
            it = it.withLogConsumer(frame -> frame.getUtf8String());
            it = it.withCreateContainerCmdModifier(command -> command.withName("kafka"));
            it = it.dependsOn(dependency);
            Cluster cluster = it.getCluster();
            org.testcontainers.kafka.ConfluentKafkaContainer parent = it;
            TestLifecycleAware lifecycle = it;
        }

        @SuppressWarnings("deprecation")
        void legacyContainer() {
            highwater.containers.KafkaContainer it = new highwater.containers.KafkaContainer();
            it = new highwater.containers.KafkaContainer("7.6.0");
            it = new highwater.containers.KafkaContainer(image);
            it = it.withFlags("--nodes=1");
            it = it.withCopyFileToContainer(file, "/file");
            it = it.withCopyToContainer(content, "/file");
            it = it.withListener(() -> "kafka:19092");
            it = it.withClusterId("id");
            it = it.withKraft();
            it = it.withEmbeddedZookeeper();
            it = it.withExternalZookeeper("zookeeper:2181");
            it = it.withEnv("TZ", "UTC");
            it = it.withEnv(Map.of("TZ", "UTC"));
            it = it.withReuse(true);
            it = it.withExposedPorts(9092, 9093);
            it = it.withStartupTimeout(Duration.ZERO);
            it = it.withStartupAttempts(1);
            it = it.waitingFor(strategy);
            it = it.withNetwork(Network.SHARED);
            it = it.withNetworkAliases("kafka");
            it = it.withLabel("key", "value");
            it = it.withLogConsumer(frame -> frame.getUtf8String());
            it = it.withCreateContainerCmdModifier(command -> command.withName("kafka"));
            it = it.dependsOn(dependency);
            Cluster cluster = it.getCluster();
            org.testcontainers.containers.KafkaContainer parent = it;
            TestLifecycleAware lifecycle = it;
        }
    }
}

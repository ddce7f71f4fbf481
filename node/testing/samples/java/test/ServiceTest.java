import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import highwater.Cluster;
import highwater.Highwater;
import highwater.Service;
import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** Services that a test hands to its cluster, and the marks of tests. All tests here share one cluster. */
@Highwater
@Timeout(120)
class ServiceTest {
    /** Spawns an orphan process, and records its pid and that of the shell. */
    private static final String SPAWN_ORPHAN = "(sleep 600 & echo $! >>$DIR/pids); echo $$ >>$DIR/pids; ";

    @TempDir
    static Path dir;

    /** The service that a fault kills. */
    public static void main(String[] arguments) throws Exception {
        try (var shop = new KafkaProducer<String, String>(Earnings.settings(System.getenv("OWN_ADDRESS"), "shop"))) {
            shop.send(new ProducerRecord<>("orders", "pizza")).get();
        }
    }

    @BeforeAll
    static void share(Cluster kafka) {
        kafka.createTopic("orders", 1);
    }

    @AfterAll
    @Timeout(60)
    static void noProcessOutlivesItsTest() throws Exception {
        Path pids = dir.resolve("pids");
        for (String pid : Files.exists(pids) ? Files.readAllLines(pids) : List.<String>of()) {
            while (Files.exists(Path.of("/proc", pid, "exe"))) {
                Thread.sleep(10);
            }
        }
    }

    @Test
    void aFaultKillsTheService(Cluster kafka) throws Exception {
        kafka.fault("Produce", "kill-service", Map.of());
        Service service = shell(kafka, SPAWN_ORPHAN + "$JAVA ServiceTest");
        service.await(Duration.ofSeconds(60));
        assertEquals(2, service.starts());
        assertTrue(kafka.timelineHtml().contains("ServiceTest.aFaultKillsTheService"));
    }

    @Test
    void aServiceThatFailsStartsAgainAndEndsWithItsTest(Cluster kafka) throws Exception {
        Service service = shell(kafka, SPAWN_ORPHAN + "mkdir $DIR/seen && exit 3; touch $DIR/again; sleep 600");
        while (!Files.exists(dir.resolve("again"))) {
            Thread.sleep(10);
        }
        assertEquals(2, service.starts());
    }

    @Test
    void aMissingProgramIsNamed(Cluster kafka) {
        var error = assertThrows(IllegalArgumentException.class, () -> kafka.service("no-such-service"));
        assertTrue(error.getMessage().contains("no program no-such-service"));
        assertThrows(IllegalStateException.class, () -> shell(kafka, "no-such-service").await(Duration.ofDays(1)));
    }

    @Test
    void aFaultThatNeverFiresIsAWarning() {
        PrintStream original = System.err;
        var output = new ByteArrayOutputStream();
        System.setErr(new PrintStream(output, true, UTF_8));
        try (Cluster kafka = Cluster.start()) {
            kafka.fault("Produce", "lose-answer", Map.of("topic", "odrers"));
            assertFalse(output.toString(UTF_8).contains("odrers"));
        } finally {
            System.setErr(original);
        }
        String warning = "(?s).*ServiceTest.aFaultThatNeverFiresIsAWarning: This fault never fired: [^\n]*odrers.*";
        assertTrue(output.toString(UTF_8).matches(warning), output.toString(UTF_8));
    }

    private static Service shell(Cluster kafka, String script) {
        var variables = Map.of(
                "DIR", dir.toString(),
                "JAVA", System.getProperty("java.home") + "/bin/java",
                "CLASSPATH", System.getProperty("java.class.path"),
                "OWN_ADDRESS", "{host}:{port}");
        return kafka.service(List.of("sh", "-c", script), variables);
    }
}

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
    /** It leaves a child whose parent is gone, and notes both processes. */
    private static final String LINGERS = "(sleep 600 & echo $! >>$DIR/pids); echo $$ >>$DIR/pids; ";

    @TempDir
    static Path dir;

    /** The service that a trouble kills. */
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
    void aTroubleKillsTheService(Cluster kafka) throws Exception {
        kafka.trouble("Produce", "kill-service", Map.of());
        Service service = shell(kafka, LINGERS + "$JAVA ServiceTest");
        service.await(Duration.ofSeconds(60));
        assertEquals(2, service.starts());
        assertTrue(kafka.timelineHtml().contains("ServiceTest.aTroubleKillsTheService"));
    }

    @Test
    void aServiceThatFailsStartsAgainAndEndsWithItsTest(Cluster kafka) throws Exception {
        Service service = shell(kafka, LINGERS + "mkdir $DIR/seen && exit 3; touch $DIR/again; sleep 600");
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
    void aTroubleThatNeverFiresIsAWarning() {
        PrintStream usual = System.err;
        var said = new ByteArrayOutputStream();
        System.setErr(new PrintStream(said, true, UTF_8));
        try (Cluster kafka = Cluster.start()) {
            kafka.trouble("Produce", "lose-answer", Map.of("topic", "odrers"));
            assertFalse(said.toString(UTF_8).contains("odrers"));
        } finally {
            System.setErr(usual);
        }
        String warning = "(?s).*ServiceTest.aTroubleThatNeverFiresIsAWarning: This fault never fired: [^\n]*odrers.*";
        assertTrue(said.toString(UTF_8).matches(warning), said.toString(UTF_8));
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

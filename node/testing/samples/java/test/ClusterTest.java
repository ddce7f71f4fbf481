import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import highwater.Cluster;
import highwater.Expected;
import highwater.Highwater;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;

/** What a test can do to its cluster. */
@Highwater
class ClusterTest {
    @RepeatedTest(30)
    void eachTestHasItsOwnBroker(Cluster kafka) throws Exception {
        kafka.createTopic("orders", 1);
        assertEquals(0, send(kafka));
    }

    @Test
    @Highwater(nodes = 3)
    void aWriteSurvivesFaults(Cluster kafka) throws Exception {
        kafka.createTopic("orders", 1);
        int leader = kafka.leader("orders", 0);
        kafka.kill(leader);
        assertNotEquals(leader, kafka.leader("orders", 0));
        kafka.restart(leader);
        kafka.isolate(leader);
        kafka.heal(leader);
        kafka.advance(Duration.ofHours(1));
        kafka.failNext("Produce", 2);
        kafka.loseResponse("Produce");
        assertEquals(0, send(kafka));
        assertTrue(kafka.timeline().contains("its response is lost"));
        assertTrue(kafka.timelineHtml().contains("NOT_ENOUGH_REPLICAS"));
    }

    @Test
    @Highwater(tls = true, credentials = "ada:a \"b\" \\c", webUi = true)
    void theClientSettingsConnectToASecuredCluster(Cluster kafka) throws Exception {
        kafka.createTopic("orders", 1);
        kafka.loseResponse("Produce");
        assertEquals("SASL_SSL", kafka.clientSettings().get("security.protocol"));
        assertEquals(0, send(kafka));
        assertTrue(kafka.timeline().contains("its response is lost"));
        assertTrue(kafka.webUi().orElseThrow().startsWith("http://127.0.0.1:"));
    }

    @Test
    void textBytesAndTombstonesRoundTrip(Cluster kafka) {
        kafka.createTopic("orders", 2);
        byte[] binary = {-1, 0};
        assertEquals(1, kafka.send("orders", 1, null, binary, Map.of("trace", "\"ä\"\n")).partition());
        var record = kafka.waitFor("orders", Expected.valueBytes(List.of(binary))).get(0);
        assertEquals(-1, record.valueBytes()[0]);
        assertEquals(Map.of("trace", "\"ä\"\n"), record.headers());
        kafka.send("users", "ada", null);
        assertNull(kafka.waitFor("users", Expected.keys("ada")).get(0).value());
    }

    @Test
    void atLeastOnceAllowsDuplicatesButNoLoss(Cluster kafka) throws Exception {
        kafka.fault("Produce", "refuse", Map.of("times", 100, "error", "UNKNOWN_SERVER_ERROR"));
        kafka.send("orders", "pizza");
        assertThrows(Exception.class, () -> send(kafka));
        kafka.endFaults();
        send(kafka);
        assertEquals(2, kafka.assertAtLeastOnce("orders", Expected.values("pizza")).size());
        var withSalad = Expected.values("pizza", "salad").within(Duration.ofMillis(100));
        var error = assertThrows(AssertionError.class, () -> kafka.assertAtLeastOnce("orders", withSalad));
        assertTrue(error.getMessage().contains("salad"), error.getMessage());
    }

    @Test
    void aRecordComesOverHttp(Cluster kafka) throws Exception {
        kafka.createTopic("orders", 1);
        var request = HttpRequest.newBuilder(URI.create(kafka.restProxy() + "/topics/orders"))
                .header("Content-Type", "application/json")
                .POST(HttpRequest.BodyPublishers.ofString("{\"records\": [{\"value\": \"soup\"}]}"))
                .build();
        var response = HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString());
        assertEquals(200, response.statusCode(), response.body());
        assertEquals(1, send(kafka));
    }

    @Test
    void anInvalidArgumentIsReported(Cluster kafka) {
        var error = assertThrows(IllegalStateException.class, () -> kafka.expireMember("billing", "\"ä\""));
        assertTrue(error.getMessage().contains("has no member \"ä\""), error.getMessage());
    }

    private static long send(Cluster kafka) throws Exception {
        var settings = Earnings.settings(kafka.bootstrap(), "shop");
        settings.putAll(kafka.clientSettings());
        try (var shop = new KafkaProducer<String, String>(settings)) {
            return shop.send(new ProducerRecord<>("orders", "pizza")).get().offset();
        }
    }
}

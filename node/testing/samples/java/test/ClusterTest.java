import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import highwater.Cluster;
import highwater.Highwater;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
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
        assertTrue(kafka.timeline().contains("its answer is lost"));
        assertTrue(kafka.timelineHtml().contains("NOT_ENOUGH_REPLICAS"));
    }

    @Test
    @Highwater(tls = true, credentials = "ada:a \"b\" \\c", webUi = true)
    void theClientSettingsConnectToASecuredCluster(Cluster kafka) throws Exception {
        kafka.createTopic("orders", 1);
        kafka.loseResponse("Produce");
        assertEquals("SASL_SSL", kafka.clientSettings().get("security.protocol"));
        assertEquals(0, send(kafka));
        assertTrue(kafka.timeline().contains("its answer is lost"));
        assertTrue(kafka.webUi().orElseThrow().startsWith("http://127.0.0.1:"));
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

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import highwater.Cluster;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Tests written against release 91288a4. They call each method that it added. */
class Release91288a4Test {
    @Test
    void selectorsChooseTheClientThatAFaultHits(@TempDir Path dir) throws Exception {
        Path replay = dir.resolve("replay.toml");
        Files.writeString(replay, "[[trouble]]\nrequest = \"Produce\"\neffect = \"duplicate\"\n");
        try (Cluster kafka = Cluster.start("--replay=" + replay)) {
            kafka.createTopic("orders", 1);
            kafka.only("client=s*");
            kafka.spare("client=shop");
            assertEquals(0, send(kafka, "bank"));
            assertEquals(1, send(kafka, "shop"));
            // The fault stores this record twice, at offsets 2 and 3.
            send(kafka, "shipper");
            assertEquals(4, send(kafka, "bank"));
        }
    }

    @Test
    void aClusterHasARestProxy() {
        try (Cluster kafka = Cluster.start()) {
            assertTrue(kafka.restProxy().startsWith("http://"));
        }
    }

    private static long send(Cluster kafka, String client) throws Exception {
        Map<String, Object> settings = new HashMap<>(kafka.clientSettings());
        settings.put("client.id", client);
        settings.put("enable.idempotence", false);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            return producer.send(new ProducerRecord<>("orders", client)).get().offset();
        }
    }
}

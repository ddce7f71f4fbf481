import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import highwater.Cluster;
import highwater.HighwaterExtension;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;

/** Tests that get their cluster without the annotation. */
class StartTest {
    @Test
    @ExtendWith(HighwaterExtension.class)
    void theExtensionWorksWithoutTheAnnotation(Cluster kafka) throws Exception {
        kafka.createTopic("orders", 1);
        assertEquals(0, send(kafka, "shop"));
    }

    @Test
    void aTestStartsItsOwnCluster() throws Exception {
        try (Cluster kafka = Cluster.start("--nodes=1")) {
            kafka.createTopic("orders", 1);
            assertEquals(0, send(kafka, "shop"));
            assertTrue(kafka.reportFailure("orders").contains("highwater-test"));
        }
    }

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

    private static long send(Cluster kafka, String client) throws Exception {
        Map<String, Object> settings = new HashMap<>(kafka.clientSettings());
        settings.put("client.id", client);
        settings.put("enable.idempotence", false);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            return producer.send(new ProducerRecord<>("orders", client)).get().offset();
        }
    }
}

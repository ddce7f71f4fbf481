import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import highwater.Cluster;
import highwater.Highwater;
import highwater.HighwaterExtension;
import java.time.Duration;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** Tests that a user wrote against release 547a25a. They call every method. */
class Release547a25aTest {
    @Test
    @Highwater(nodes = 3, settings = {"auto.create.topics.enable=false"}, replay = "")
    void theAnnotationCausesTroublesAndTellsOfThem(Cluster kafka) throws Exception {
        kafka.createTopic("orders", 1, Map.of("retention.ms", "7200000"));
        int leader = kafka.leader("orders", 0);
        kafka.kill(leader);
        assertNotEquals(leader, kafka.leader("orders", 0));
        kafka.restart(leader);
        kafka.cut(leader);
        kafka.heal(leader);
        kafka.advance(Duration.ofMinutes(1));
        kafka.failNext("Produce", 1);
        kafka.loseAnswer("OffsetCommit");
        kafka.trouble("Fetch", "delay", Map.of("ms", 10));
        assertEquals(0, send(kafka));
        assertTrue(kafka.timeline().contains("pizza"));
        assertTrue(kafka.timelineHtml().contains("NOT_ENOUGH_REPLICAS"));
        assertThrows(IllegalStateException.class, () -> kafka.expireMember("billing", "nobody"));
    }

    @Test
    @ExtendWith(HighwaterExtension.class)
    void theExtensionWorksWithoutTheAnnotation(Cluster kafka) throws Exception {
        kafka.createTopic("orders", 1);
        assertEquals(0, send(kafka));
    }

    @Test
    void aTestStartsItsOwnCluster() throws Exception {
        try (Cluster kafka = Cluster.start("--nodes=1")) {
            kafka.createTopic("orders", 1);
            assertEquals(0, send(kafka));
            assertTrue(kafka.reportFailure("orders").contains("highwater-test"));
        }
    }

    private static long send(Cluster kafka) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", kafka.bootstrap());
        try (var shop = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            return shop.send(new ProducerRecord<>("orders", "pizza")).get().offset();
        }
    }
}

import static org.junit.jupiter.api.Assertions.assertEquals;

import highwater.Cluster;
import highwater.Highwater;
import java.time.Duration;
import java.util.List;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.api.Test;

@Highwater
class EarningsTest {
    @Test
    void everyTipCountsOnce(Cluster kafka) throws Exception {
        kafka.createTopic("tips", 1);
        kafka.createTopic("totals", 1);
        try (var app = new KafkaProducer<String, String>(Earnings.settings(kafka.bootstrap(), "app"))) {
            for (int tip = 1; tip <= 8; tip++) {
                app.send(new ProducerRecord<>("tips", "rider-7", Integer.toString(tip))).get();
            }
        }
        try (var service = new Earnings(kafka.bootstrap())) {
            service.runThrough(7);
        }
        assertEquals("36", lastTotal(kafka));
    }

    private static String lastTotal(Cluster kafka) {
        var totals = new TopicPartition("totals", 0);
        try (var payroll = new KafkaConsumer<String, String>(Earnings.settings(kafka.bootstrap(), "payroll"))) {
            payroll.assign(List.of(totals));
            payroll.seek(totals, payroll.endOffsets(List.of(totals)).get(totals) - 1);
            return payroll.poll(Duration.ofSeconds(60)).iterator().next().value();
        }
    }
}

import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A service that adds up the tips of each partition. MISTAKE=1 enables the bug. */
final class Earnings implements ConsumerRebalanceListener, AutoCloseable {
    private final Map<TopicPartition, Long> totals = new HashMap<>();
    private final KafkaConsumer<String, String> consumer;
    private final KafkaProducer<String, String> producer;

    Earnings(String bootstrap) {
        Map<String, Object> settings = settings(bootstrap, "accountant");
        producer = new KafkaProducer<>(settings);
        settings.putAll(Map.of("group.id", "earnings", "enable.auto.commit", false));
        consumer = new KafkaConsumer<>(settings);
        consumer.subscribe(List.of("tips"), this);
    }

    static Map<String, Object> settings(String bootstrap, String client) {
        return new HashMap<>(Map.of(
                "bootstrap.servers", bootstrap,
                "client.id", client,
                "auto.offset.reset", "earliest",
                "key.serializer", StringSerializer.class,
                "value.serializer", StringSerializer.class,
                "key.deserializer", StringDeserializer.class,
                "value.deserializer", StringDeserializer.class));
    }

    /** Works until the tip at this offset is committed. */
    void runThrough(long last) throws InterruptedException, ExecutionException {
        for (long done = -1; done < last; ) {
            try {
                for (ConsumerRecord<String, String> tip : consumer.poll(Duration.ofMillis(100))) {
                    add(tip);
                    done = tip.offset();
                }
            } catch (CommitFailedException | RebalanceInProgressException lost) {
                System.out.println("The partition is lost; the next poll joins again.");
            }
        }
    }

    private void add(ConsumerRecord<String, String> tip) throws InterruptedException, ExecutionException {
        TopicPartition partition = new TopicPartition(tip.topic(), tip.partition());
        String total = totals.merge(partition, Long.parseLong(tip.value()), Long::sum).toString();
        producer.send(new ProducerRecord<>("totals", tip.key(), total)).get();
        consumer.commitSync(Map.of(partition, new OffsetAndMetadata(tip.offset() + 1, total)));
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        totals.keySet().removeAll(partitions);
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        if (System.getenv("MISTAKE") != null) {
            return; // The mistake: the totals begin at 0, but the offsets do not.
        }
        consumer.committed(Set.copyOf(partitions))
                .forEach((partition, at) -> totals.put(partition, at == null ? 0 : Long.parseLong(at.metadata())));
    }

    @Override
    public void close() {
        consumer.close();
        producer.close();
    }
}

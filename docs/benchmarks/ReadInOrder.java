import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * For tiering.py: reads the committed records of a topic from offset 0, fails unless the keys of each partition count up from 0,
 * and prints how many each partition has. Arguments: BOOTSTRAP TOPIC PARTITIONS.
 */
public class ReadInOrder {
    private static final long SILENCE_MS_MAX = 120_000;

    public static void main(String[] args) {
        Map<String, Object> settings =
                Map.of("bootstrap.servers", args[0], "isolation.level", "read_committed", "auto.offset.reset", "none");
        long[] counts = new long[Integer.parseInt(args[2])];
        List<TopicPartition> partitions = new ArrayList<>();
        for (int index = 0; index < counts.length; index++) {
            partitions.add(new TopicPartition(args[1], index));
        }
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(partitions);
            partitions.forEach(partition -> consumer.seek(partition, 0));
            Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
            long heardAt = System.currentTimeMillis();
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                var records = consumer.poll(Duration.ofSeconds(1));
                if (!records.isEmpty()) {
                    heardAt = System.currentTimeMillis();
                } else if (System.currentTimeMillis() - heardAt > SILENCE_MS_MAX) {
                    throw new IllegalStateException("no more records come after " + Arrays.toString(counts));
                }
                for (ConsumerRecord<byte[], byte[]> record : records) {
                    long number = ByteBuffer.wrap(record.key()).getLong();
                    if (number != counts[record.partition()]++) {
                        throw new IllegalStateException(
                                "partition " + record.partition() + " has " + number + " at offset " + record.offset());
                    }
                }
            }
        }
        System.out.println(Arrays.toString(counts));
    }
}

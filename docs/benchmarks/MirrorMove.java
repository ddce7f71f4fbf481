import java.io.BufferedReader;
import java.io.FileReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The application that mirror_move.py moves. A writer numbers orders in transactions, and aborts every tenth. A group turns each
 * order into an invoice, and commits its offsets in the same transaction.
 *
 * <p>It reads commands from standard input, and answers each with a line: "start FILE" connects as a client.properties says, and
 * answers with the writer's pause in milliseconds once that has committed. "stop" answers with the number of committed orders.
 */
public class MirrorMove {
    private static final int TRANSACTION_RECORDS = 200;
    private static final long TRANSACTION_PAUSE_MS = 20;
    private static final String FILLING = "x".repeat(200);

    private static volatile boolean isRunning;
    private static volatile long committedAt;
    private static volatile long orders;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        List<Thread> threads = List.of();
        for (String command; (command = commands.readLine()) != null; ) {
            if (command.equals("stop")) {
                isRunning = false;
                for (Thread thread : threads) {
                    thread.join();
                }
                System.out.println(orders);
                continue;
            }
            Properties client = read(command.substring("start ".length()));
            long before = committedAt;
            isRunning = true;
            threads = List.of(new Thread(() -> write(client)), new Thread(() -> bill(client)));
            threads.forEach(Thread::start);
            while (committedAt == before) {
                Thread.sleep(1);
            }
            System.out.println(before == 0 ? 0 : (committedAt - before) / 1_000_000);
        }
    }

    private static Properties read(String file) throws IOException {
        Properties client = new Properties();
        try (FileReader reader = new FileReader(file)) {
            client.load(reader);
        }
        return client;
    }

    private static KafkaProducer<String, String> producer(Properties client, String transactionalId) {
        Properties settings = (Properties) client.clone();
        settings.put("transactional.id", transactionalId);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    private static void write(Properties client) {
        try (var producer = producer(client, "shop-writer")) {
            for (int transaction = 1; isRunning; transaction++) {
                boolean commits = transaction % 10 != 0;
                producer.beginTransaction();
                for (int index = 0; index < TRANSACTION_RECORDS; index++) {
                    String key = Long.toString(commits ? orders + index : -1);
                    producer.send(new ProducerRecord<>("shop.orders", key, FILLING));
                }
                if (commits) {
                    producer.commitTransaction();
                    orders += TRANSACTION_RECORDS;
                    committedAt = System.nanoTime();
                } else {
                    producer.flush();
                    producer.abortTransaction();
                }
                Thread.sleep(TRANSACTION_PAUSE_MS);
            }
        } catch (InterruptedException interrupted) {
            throw new IllegalStateException(interrupted);
        }
    }

    private static void bill(Properties client) {
        Properties settings = (Properties) client.clone();
        settings.put("group.id", "shop-billing");
        settings.put("isolation.level", "read_committed");
        settings.put("enable.auto.commit", "false");
        // A lost offset then shows as duplicate invoices.
        settings.put("auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
                var producer = producer(client, "shop-billing")) {
            consumer.subscribe(List.of("shop.orders"));
            while (isRunning) {
                ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(50));
                if (records.isEmpty()) {
                    continue;
                }
                Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
                producer.beginTransaction();
                for (ConsumerRecord<String, String> order : records) {
                    producer.send(new ProducerRecord<>("shop.invoices", order.key(), order.value()));
                    var next = new OffsetAndMetadata(order.offset() + 1, order.leaderEpoch(), "");
                    offsets.put(new TopicPartition(order.topic(), order.partition()), next);
                }
                producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                producer.commitTransaction();
            }
        }
    }
}

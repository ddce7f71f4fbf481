import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.apache.kafka.common.security.scram.ScramLoginModule;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The scenarios of ../README.md for Apache Kafka's Java client. The argument names the scenario. */
final class Scenarios {
  private static final String TOPIC = System.getenv("TOPIC");
  private static final String PASSWORD = System.getenv("PASSWORD");
  private static final Duration TIMEOUT = Duration.ofMinutes(2);
  private static final Duration POLL_INTERVAL = Duration.ofMillis(50);

  public static void main(String[] arguments) throws Exception {
    switch (arguments[0]) {
      case "produce" -> produce();
      case "groups" -> groups();
      case "transactions" -> transactions();
      case "administration" -> administration();
      case "security" -> security();
      case "failover" -> failover();
      default -> throw new IllegalArgumentException("unknown scenario " + arguments[0]);
    }
  }

  private static void produce() throws Exception {
    var expected = new ArrayList<List<?>>();
    for (var codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
      try (var producer = producer(Map.of("compression.type", codec))) {
        var results = new ArrayList<Future<RecordMetadata>>();
        for (int index = 0; index < 20; index++) {
          var key = codec + "-" + index;
          var record = new ProducerRecord<>(TOPIC, 0, key, key.repeat(50));
          record.headers().add("codec", codec.getBytes(UTF_8));
          results.add(producer.send(record));
          expected.add(List.of((long) expected.size(), key, record.value(), record.headers()));
        }
        awaitAll(results);
      }
    }
    var actual = readThrough("zstd-19".repeat(50), Map.of()).stream()
        .map(record -> List.of(record.offset(), record.key(), record.value(), record.headers()));
    assertEquals(expected, actual.toList());
  }

  private static void groups() throws Exception {
    var settings = Map.of("group.id", TOPIC, "group.protocol", System.getenv().getOrDefault("GROUP_PROTOCOL", "classic"));
    try (var producer = producer(Map.of()); var first = consumer(settings); var second = consumer(settings)) {
      var members = List.of(first, second);
      members.forEach(member -> member.subscribe(List.of(TOPIC)));
      waitUntil("each member has one partition", () -> {
        members.forEach(member -> assertEquals(0, member.poll(POLL_INTERVAL).count()));
        return first.assignment().size() == 1 && second.assignment().size() == 1
            && !first.assignment().equals(second.assignment());
      });
      for (var member : members) {
        int partition = member.assignment().iterator().next().partition();
        send(producer, partition, "old-" + partition);
        assertEquals(List.of("old-" + partition), values(pollUntil(member, records -> !records.isEmpty())));
        member.commitSync();
        send(producer, partition, "new-" + partition);
      }
    }
    try (var successor = consumer(settings)) {
      successor.subscribe(List.of(TOPIC));
      var resumed = values(pollUntil(successor, records -> records.size() >= 2));
      assertEquals(List.of("new-0", "new-1"), resumed.stream().sorted().toList());
    }
  }

  private static void transactions() throws Exception {
    var settings = Map.of("transactional.id", TOPIC);
    var input = new TopicPartition(TOPIC + "-input", 0);
    try (var producer = producer(settings);
        var successor = producer(settings);
        var consumer = consumer(Map.of("group.id", TOPIC))) {
      producer.initTransactions();
      producer.beginTransaction();
      send(producer, 0, "committed");
      producer.sendOffsetsToTransaction(Map.of(input, new OffsetAndMetadata(1)), consumer.groupMetadata());
      producer.commitTransaction();

      producer.beginTransaction();
      send(producer, 0, "aborted");
      producer.sendOffsetsToTransaction(Map.of(input, new OffsetAndMetadata(2)), consumer.groupMetadata());
      producer.abortTransaction();
      assertEquals(1L, consumer.committed(Set.of(input)).get(input).offset());

      producer.beginTransaction();
      send(producer, 0, "fenced");
      successor.initTransactions();
      assertFails(ProducerFencedException.class, producer::commitTransaction);
      successor.beginTransaction();
      send(successor, 0, "last");
      successor.commitTransaction();
    }
    assertEquals(List.of("committed", "last"), values(readThrough("last", Map.of("isolation.level", "read_committed"))));
    assertEquals(List.of("committed", "aborted", "fenced", "last"), values(readThrough("last", Map.of())));
  }

  private static void administration() throws Exception {
    try (var admin = Admin.create(connection(Map.of()))) {
      assertEquals(List.of(1, 2, 3), admin.describeCluster().nodes().get().stream().map(Node::id).sorted().toList());
      var topics = List.of(new NewTopic(TOPIC, 1, (short) 3));
      admin.createTopics(topics).all().get();
      assertFails(TopicExistsException.class, () -> admin.createTopics(topics).all().get());

      admin.createPartitions(Map.of(TOPIC, NewPartitions.increaseTo(2))).all().get();
      waitUntil("two partitions have three replicas each", () -> {
        var partitions = admin.describeTopics(List.of(TOPIC)).allTopicNames().get().get(TOPIC).partitions();
        return partitions.stream().map(partition -> partition.replicas().size()).toList().equals(List.of(3, 3));
      });

      var resource = new ConfigResource(ConfigResource.Type.TOPIC, TOPIC);
      var change = new AlterConfigOp(new ConfigEntry("retention.ms", "7200000"), AlterConfigOp.OpType.SET);
      admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all().get();
      waitUntil("the retention has changed", () ->
          admin.describeConfigs(List.of(resource)).all().get().get(resource).get("retention.ms").value().equals("7200000"));

      admin.deleteTopics(List.of(TOPIC)).all().get();
      waitUntil("the topic is deleted", () -> !admin.listTopics().names().get().contains(TOPIC));
    }
  }

  private static void security() throws Exception {
    try (var admin = Admin.create(connection(Map.of("sasl.jaas.config", login("app", "wrong"))))) {
      assertFails(SaslAuthenticationException.class, () -> admin.listTopics().names().get());
    }
    // An idempotent producer would already be denied its producer id, and would never send the record.
    var reader = Map.of(
        "sasl.jaas.config", login("reader", PASSWORD), "sasl.mechanism", "SCRAM-SHA-256", "enable.idempotence", "false");
    try (var denied = producer(reader); var allowed = producer(Map.of())) {
      assertFails(TopicAuthorizationException.class, () -> send(denied, 0, "denied"));
      send(allowed, 0, "allowed");
    }
    assertEquals(List.of("allowed"), values(readThrough("allowed", reader)));
  }

  private static void failover() throws Exception {
    var leader = ProcessHandle.of(Long.parseLong(System.getenv("LEADER_PID"))).orElseThrow();
    var expected = IntStream.range(0, 300).mapToObj(Integer::toString).toList();
    try (var producer = producer(Map.of("batch.size", "128"))) {
      for (int start = 0; start < 300; start += 100) {
        var results = new ArrayList<Future<RecordMetadata>>();
        for (var value : expected.subList(start, start + 100)) {
          results.add(producer.send(new ProducerRecord<>(TOPIC, 0, null, value), (metadata, error) -> {
            if (value.equals("109")) {
              leader.destroyForcibly();
            }
          }));
        }
        awaitAll(results);
      }
    }
    assertEquals(expected, values(readThrough("299", Map.of())));
  }

  private static String login(String user, String password) {
    return "%s required username=\"%s\" password=\"%s\";".formatted(ScramLoginModule.class.getName(), user, password);
  }

  private static Map<String, Object> connection(Map<String, String> overrides) {
    var settings = new HashMap<String, Object>(Map.of(
        "bootstrap.servers", System.getenv("BOOTSTRAP"),
        "security.protocol", "SASL_SSL",
        "ssl.truststore.type", "PEM",
        "ssl.truststore.location", System.getenv("CA_FILE"),
        "sasl.mechanism", "SCRAM-SHA-512",
        "sasl.jaas.config", login("app", PASSWORD)));
    settings.putAll(overrides);
    return settings;
  }

  private static KafkaProducer<String, String> producer(Map<String, String> overrides) {
    return new KafkaProducer<>(connection(overrides), new StringSerializer(), new StringSerializer());
  }

  private static KafkaConsumer<String, String> consumer(Map<String, String> overrides) {
    var settings = connection(overrides);
    settings.putAll(Map.of("enable.auto.commit", "false", "auto.offset.reset", "earliest"));
    return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
  }

  private static void send(KafkaProducer<String, String> producer, int partition, String value) throws Exception {
    producer.send(new ProducerRecord<>(TOPIC, partition, null, value)).get();
  }

  private static void awaitAll(List<Future<RecordMetadata>> results) throws Exception {
    for (var result : results) {
      result.get();
    }
  }

  /** Reads partition 0 from its start until {@code lastValue} arrives. */
  private static List<ConsumerRecord<String, String>> readThrough(String lastValue, Map<String, String> overrides)
      throws Exception {
    try (var consumer = consumer(overrides)) {
      consumer.assign(List.of(new TopicPartition(TOPIC, 0)));
      return pollUntil(consumer, records -> values(records).contains(lastValue));
    }
  }

  private static List<ConsumerRecord<String, String>> pollUntil(
      KafkaConsumer<String, String> consumer, Predicate<List<ConsumerRecord<String, String>>> isComplete) throws Exception {
    var records = new ArrayList<ConsumerRecord<String, String>>();
    waitUntil("the records arrive", () -> {
      consumer.poll(POLL_INTERVAL).forEach(records::add);
      return isComplete.test(records);
    });
    return records;
  }

  private static List<String> values(List<ConsumerRecord<String, String>> records) {
    return records.stream().map(ConsumerRecord::value).toList();
  }

  private static void waitUntil(String description, Callable<Boolean> condition) throws Exception {
    long start = System.nanoTime();
    while (System.nanoTime() - start < TIMEOUT.toNanos()) {
      try {
        if (condition.call()) {
          return;
        }
      } catch (ExecutionException error) {
        // A broker may not have learned of a new topic yet.
        if (!(error.getCause() instanceof UnknownTopicOrPartitionException)) {
          throw error;
        }
      }
      Thread.sleep(POLL_INTERVAL.toMillis());
    }
    throw new AssertionError("timed out waiting until " + description);
  }

  private static void assertEquals(Object expected, Object actual) {
    if (!expected.equals(actual)) {
      throw new AssertionError("expected " + expected + ", got " + actual);
    }
  }

  private static void assertFails(Class<? extends KafkaException> expected, Action action) throws Exception {
    try {
      action.run();
    } catch (ExecutionException | KafkaException error) {
      if (expected.isInstance(error) || expected.isInstance(error.getCause())) {
        return;
      }
      throw error;
    }
    throw new AssertionError("expected " + expected.getSimpleName() + ", but the call succeeded");
  }

  private interface Action {
    void run() throws Exception;
  }
}

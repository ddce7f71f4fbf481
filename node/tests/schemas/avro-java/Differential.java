import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.io.InputStream;
import java.net.HttpURLConnection;
import java.net.URI;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.Random;
import java.util.UUID;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.NameValidator;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/**
 * Registers chains of random schemas, each a small change of the one before it. The registry must refuse the same
 * schemas as Java, store the same texts, and give the same verdicts on each pair in both directions.
 */
public final class Differential {
  private static final int PAIRS_PER_CHAIN = 5;
  /** Matches the size of Java's keep-alive connection pool. */
  private static final int THREADS = 5;
  private static final ObjectMapper JSON = new ObjectMapper();

  private final String registry;
  private final String prefix = "avro-java-" + UUID.randomUUID() + "-";
  private final Queue<String> differences = new ConcurrentLinkedQueue<>();
  private final AtomicInteger compatible = new AtomicInteger();
  private final AtomicInteger incompatible = new AtomicInteger();
  private final AtomicInteger invalid = new AtomicInteger();

  /** A schema that is the only version of its subject. */
  private record Version(String subject, JsonNode tree, String stored) {}

  private record Answer(int status, JsonNode body) {}

  private Differential(String registry) {
    this.registry = registry.replaceAll("/+$", "");
  }

  /** Takes the registry's URL, the number of pairs and a seed. */
  public static void main(String[] arguments) throws Exception {
    Differential test = new Differential(arguments[0]);
    test.run(Integer.parseInt(arguments[1]) / PAIRS_PER_CHAIN, new Random(Long.parseLong(arguments[2])));
    test.differences.stream().limit(5).forEach(System.out::println);
    System.out.printf(
        "%s verdicts compatible, %s incompatible, %s schemas invalid: %d differences%n",
        test.compatible, test.incompatible, test.invalid, test.differences.size());
    boolean bothAreFrequent =
        test.compatible.get() * 4 > test.incompatible.get() && test.incompatible.get() * 4 > test.compatible.get();
    System.exit(test.differences.isEmpty() && bothAreFrequent ? 0 : 1);
  }

  private void run(int chains, Random seeds) throws Exception {
    expectSuccess(call("/subjects/" + prefix + "library/versions", request(Generator.LIBRARY, false)));
    ExecutorService threads = Executors.newFixedThreadPool(THREADS);
    try {
      List<Future<?>> results = new ArrayList<>();
      for (int i = 0; i < chains; i++) {
        int chain = i;
        Random random = new Random(seeds.nextLong());
        results.add(threads.submit(() -> runChain(chain, random)));
      }
      for (Future<?> result : results) {
        result.get();
      }
    } finally {
      threads.shutdownNow();
    }
  }

  private Void runChain(int chain, Random random) throws IOException {
    boolean usesLibrary = chain % 5 == 0;
    Generator generator = new Generator(random, usesLibrary);
    Version last = null;
    int pairs = 0;
    for (int step = 0; pairs < PAIRS_PER_CHAIN; step++) {
      JsonNode tree = last == null ? generator.schema() : generator.changed(last.tree());
      String sent = tree.toString();
      String stored = storedText(sent, usesLibrary);
      boolean isUnchanged = stored != null && last != null && stored.equals(last.stored());
      // Java cannot read a few of its own texts, so Confluent would hold a schema that it cannot use.
      if (isUnchanged || (stored != null && storedText(stored, usesLibrary) == null)) {
        continue;
      }
      Version version = new Version(prefix + chain + "-" + step, tree, stored);
      if (!register(version, usesLibrary)) {
        continue;
      }
      if (last != null) {
        compare(version, last, usesLibrary);
        compare(last, version, usesLibrary);
        pairs++;
      }
      last = version;
    }
    return null;
  }

  /** Returns whether the schema is valid. */
  private boolean register(Version version, boolean usesLibrary) throws IOException {
    String sent = version.tree().toString();
    Answer answer = call("/subjects/" + version.subject() + "/versions", request(sent, usesLibrary));
    if (version.stored() == null) {
      invalid.incrementAndGet();
      if (answer.status() != 422) {
        differences.add("Java refuses\n  " + sent + "\nbut the registry answers " + answer);
      }
      return false;
    }
    int expected = isValidAsNew(sent, usesLibrary) ? 200 : 422;
    if (answer.status() != expected) {
      differences.add("Java's strict parser means " + expected + " for\n  " + sent + "\nbut the registry answers " + answer);
    }
    // Stored and imported schemas may break the strict rules, so their texts and verdicts are compared, too.
    expectSuccess(call("PUT", "/config/" + version.subject(), JSON.createObjectNode().put("validateNewSchemas", false)));
    if (answer.status() == 422) {
      answer = call("/subjects/" + version.subject() + "/versions", request(sent, usesLibrary));
    }
    if (answer.status() != 200) {
      throw new IOException("Java takes\n  " + sent + "\nbut the registry answers " + answer);
    }
    String text = expectSuccess(call("/subjects/" + version.subject() + "/versions/1", null)).get("schema").asText();
    if (!text.equals(version.stored())) {
      differences.add("For\n  " + sent + "\nJava prints\n  " + version.stored() + "\nbut the registry stores\n  " + text);
    }
    return true;
  }

  private void compare(Version reader, Version writer, boolean usesLibrary) throws IOException {
    boolean expected;
    try {
      Schema read = parser(usesLibrary).parse(reader.stored());
      Schema written = parser(usesLibrary).parse(writer.stored());
      expected = SchemaCompatibility.checkReaderWriterCompatibility(read, written).getResult().getIncompatibilities().isEmpty();
    } catch (AvroRuntimeException ambiguousAlias) {
      // Confluent reports the exception as an incompatibility.
      expected = false;
    }
    (expected ? compatible : incompatible).incrementAndGet();
    String path = "/compatibility/subjects/" + writer.subject() + "/versions/1?verbose=true";
    JsonNode verdict = expectSuccess(call(path, request(reader.stored(), usesLibrary)));
    if (verdict.get("is_compatible").asBoolean() != expected) {
      differences.add(
          "Java says " + expected + " to the reader\n  " + reader.stored() + "\nand the writer\n  " + writer.stored()
              + "\nbut the registry answers " + verdict);
    }
  }

  /** The text that Confluent stores, or null if the schema is invalid. */
  @SuppressWarnings("deprecation") // Only this method of Avro prints a reference as its name.
  private static String storedText(String sent, boolean usesLibrary) {
    List<Schema> references = usesLibrary ? List.of(parser(false).parse(Generator.LIBRARY)) : List.of();
    try {
      return parser(usesLibrary).parse(sent).toString(references, false);
    } catch (RuntimeException refusal) {
      return null;
    }
  }

  /** By default, Confluent requires ASCII names and valid defaults in a new schema. */
  private static boolean isValidAsNew(String sent, boolean usesLibrary) {
    Schema.Parser strict = new Schema.Parser(NameValidator.STRICT_VALIDATOR).setValidateDefaults(true);
    if (usesLibrary) {
      strict.parse(Generator.LIBRARY);
    }
    try {
      strict.parse(sent);
      return true;
    } catch (RuntimeException refusal) {
      return false;
    }
  }

  private static Schema.Parser parser(boolean usesLibrary) {
    Schema.Parser parser = new Schema.Parser().setValidateDefaults(false);
    if (usesLibrary) {
      parser.parse(Generator.LIBRARY);
    }
    return parser;
  }

  private ObjectNode request(String schema, boolean usesLibrary) {
    ObjectNode request = JSON.createObjectNode().put("schema", schema);
    if (usesLibrary) {
      request.putArray("references").addObject().put("name", "lib.Address").put("subject", prefix + "library").put("version", 1);
    }
    return request;
  }

  /** A POST, or a GET if the body is null. */
  private Answer call(String path, ObjectNode body) throws IOException {
    return call(body == null ? "GET" : "POST", path, body);
  }

  private Answer call(String method, String path, ObjectNode body) throws IOException {
    HttpURLConnection connection = (HttpURLConnection) URI.create(registry + path).toURL().openConnection();
    connection.setRequestMethod(method);
    connection.setReadTimeout(60_000);
    connection.setRequestProperty("Accept", "application/vnd.schemaregistry.v1+json");
    if (body != null) {
      connection.setRequestProperty("Content-Type", "application/vnd.schemaregistry.v1+json");
      connection.setDoOutput(true);
      connection.getOutputStream().write(JSON.writeValueAsBytes(body));
    }
    int status = connection.getResponseCode();
    try (InputStream stream = status < 400 ? connection.getInputStream() : connection.getErrorStream()) {
      return new Answer(status, JSON.readTree(stream.readAllBytes()));
    }
  }

  private static JsonNode expectSuccess(Answer answer) throws IOException {
    if (answer.status() != 200) {
      throw new IOException("the registry answers " + answer);
    }
    return answer.body();
  }
}

package highwater;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Collectors;

/** A Kafka-compatible cluster with its data in memory. It ends with {@link #close}, or with this process. */
public final class Cluster implements AutoCloseable {
    private static final List<String> ASSUMPTION_FAILURES =
            List.of("org.opentest4j.TestAbortedException", "org.junit.AssumptionViolatedException");

    private static final List<Cluster> OPEN_CLUSTERS = new CopyOnWriteArrayList<>();

    /** The flags that were passed to {@link #start}. */
    final List<String> flags;
    /** Null for an attached cluster, as is {@link #marks}. */
    private final Process process;
    private final Marks marks;
    private final String bootstrap;
    private final Map<String, Object> description;
    private final Control control;
    private final Scope startedIn = Scope.current();
    private final List<Service> services = new CopyOnWriteArrayList<>();
    private boolean isClosed;

    private Cluster(Control control, Map<String, Object> description, Process process, List<String> flags) {
        this.flags = flags;
        this.process = process;
        this.description = description;
        this.bootstrap = (String) description.get("bootstrap");
        this.control = control;
        this.marks = process == null ? null : Marks.open(control);
    }

    /** Starts a cluster with flags of {@code highwater test}, such as {@code --nodes=3}. */
    public static Cluster start(String... flags) {
        try {
            List<String> command = new ArrayList<>(List.of(Program.path(), "test", "--serve"));
            command.addAll(List.of(flags));
            Process process = new ProcessBuilder(command).start();
            String line = new BufferedReader(new InputStreamReader(process.getInputStream(), UTF_8)).readLine();
            if (line == null) {
                throw new IllegalStateException("The cluster does not start: " + Control.text(process.getErrorStream()));
            }
            Map<String, Object> description = Json.read(line);
            Control control = new Control((String) description.get("url"));
            Cluster cluster = new Cluster(control, description, process, List.of(flags));
            OPEN_CLUSTERS.add(cluster);
            return cluster;
        } catch (IOException error) {
            throw new UncheckedIOException("Cannot run highwater; set HIGHWATER_BIN to its path", error);
        }
    }

    /** Returns the cluster that {@code highwater test} has started for this run. {@link #close} leaves it running. */
    public static Cluster attach() {
        String url = System.getenv("HIGHWATER_TEST_URL");
        if (url == null || url.isEmpty()) {
            throw new IllegalStateException(
                    "There is no cluster to attach to: run `highwater test -- mvn test`, or use Cluster.start()");
        }
        Control control = new Control(url);
        return new Cluster(control, Json.read(control.post("describe", Map.of())), null, List.of());
    }

    /** The {@code bootstrap.servers} of the code under test. Faults hit its requests. */
    public String bootstrap() {
        return bootstrap;
    }

    /** The {@code bootstrap.servers} of the test's own clients. No fault hits their requests. */
    public String faultFreeBootstrap() {
        if (!description.containsKey("fault_free_bootstrap")) {
            throw new IllegalStateException("This cluster has no fault-free address: use highwater 0.2.0 or later");
        }
        return (String) description.get("fault_free_bootstrap");
    }

    /** For a client: {@code bootstrap.servers}, and what TLS and authentication need. The caller may change the map. */
    public Map<String, Object> clientSettings() {
        Map<String, Object> settings = new HashMap<>(Json.strings(description.get("java")));
        settings.put("bootstrap.servers", bootstrap);
        return settings;
    }

    /** {@link #clientSettings} with the fault-free address. */
    public Map<String, Object> faultFreeClientSettings() {
        Map<String, Object> settings = clientSettings();
        settings.put("bootstrap.servers", faultFreeBootstrap());
        return settings;
    }

    /** For {@code schema.registry.url}. */
    public String schemaRegistry() {
        return (String) description.get("schema_registry");
    }

    /** The URL for records over HTTP. */
    public String restProxy() {
        return (String) description.get("rest_proxy");
    }

    /** The address of the web UI, if the cluster was started with {@code --web-ui}. */
    public Optional<String> webUi() {
        return Optional.ofNullable((String) description.get("page"));
    }

    /** Writes a record without a key through the fault-free address, and waits until it is stored. */
    public RecordPosition send(String topic, String value) {
        return send(topic, null, value);
    }

    /** Writes a record with a key. A null value is a tombstone. */
    public RecordPosition send(String topic, String key, String value) {
        byte[] keyBytes = key == null ? null : key.getBytes(UTF_8);
        byte[] valueBytes = value == null ? null : value.getBytes(UTF_8);
        return send(topic, null, keyBytes, valueBytes, Map.of());
    }

    /** Writes a binary record with headers. The partition, the key and the value may be null. */
    public RecordPosition send(String topic, Integer partition, byte[] key, byte[] value, Map<String, String> headers) {
        Map<String, Object> fields = new HashMap<>(Map.of("topic", topic, "headers", headers));
        fields.put("partition", partition);
        fields.put("key_base64", encode(key));
        fields.put("value_base64", encode(value));
        return new RecordPosition(Json.read(control.post("send", fields)));
    }

    /**
     * Waits until the topic has the expected records, and returns all records stored since the test began.
     *
     * @throws AssertionError if they do not arrive in time
     */
    public List<StoredRecord> waitFor(String topic, Expected expected) {
        return expect("wait-for", topic, expected);
    }

    /** Like {@link #waitFor}, but also fails on a record that is not listed. Duplicates and any order are allowed. */
    public List<StoredRecord> assertAtLeastOnce(String topic, Expected expected) {
        return expect("assert-delivered", topic, expected);
    }

    /** Ends all faults for the rest of the test, and waits until the cluster has recovered. */
    public void endFaults() {
        control.post("end-faults", Map.of());
    }

    /** Creates a topic, and waits until all nodes know it. */
    public void createTopic(String name, int partitions) {
        createTopic(name, partitions, Map.of());
    }

    /** Creates a topic with settings, such as {@code retention.ms}. */
    public void createTopic(String name, int partitions, Map<String, String> settings) {
        control.post("create-topic", Map.of("name", name, "partitions", partitions, "settings", settings));
    }

    /** Returns the node that leads a partition. During an election it waits for the winner. */
    public int leader(String topic, int partition) {
        String response = control.post("leader", Map.of("topic", topic, "partition", partition));
        return ((Number) Json.read(response).get("node")).intValue();
    }

    /** Kills a node as {@code kill -9} does. It keeps its data and its port. */
    public void kill(int node) {
        control.post("kill", Map.of("node", node));
    }

    /** Starts a node again, after killing it if it runs. */
    public void restart(int node) {
        control.post("restart", Map.of("node", node));
    }

    /** Isolates a node from clients and other nodes. Its connections stay open and silent. */
    public void isolate(int node) {
        control.post("cut", Map.of("node", node));
    }

    /** Reconnects an isolated node. */
    public void heal(int node) {
        control.post("heal", Map.of("node", node));
    }

    /** Refuses the next requests of a kind, such as "OffsetCommit". */
    public void failNext(String request, int times) {
        fault(request, "refuse", Map.of("times", times));
    }

    /** Executes the next request of a kind, and closes its connection instead of responding. */
    public void loseResponse(String request) {
        fault(request, "lose-answer", Map.of());
    }

    /** Injects any fault. Fields: nth, times, client, group, topic, partition, ms, error. */
    public void fault(String request, String effect, Map<String, ?> fields) {
        Map<String, Object> all = new HashMap<>(fields);
        all.putAll(Map.of("request", request, "effect", effect));
        control.post("trouble", all);
    }

    /** From now on, the faults of seeds and replay files spare these requests, such as "client=shop". */
    public void spare(String requests) {
        control.post("spare", Map.of("requests", requests));
    }

    /** Restricts the faults of seeds and replay files to these requests. Repeated calls add requests. */
    public void only(String requests) {
        control.post("only", Map.of("requests", requests));
    }

    /** Ends the sessions of a group's members with this {@code client.id} or member id. */
    public void expireMember(String group, String member) {
        control.post("expire-member", Map.of("group", group, "member", member));
    }

    /** Skips time on the brokers. Group members do not expire. */
    public void advance(Duration time) {
        control.post("advance", Map.of("ms", time.toMillis()));
    }

    /**
     * Runs the service under test, so that faults can kill it. It finds the cluster in KAFKA_BOOTSTRAP_SERVERS, and
     * starts again unless it exits with code 0. It ends with the test or class that started it, or with the cluster.
     */
    public Service service(String... command) {
        return service(List.of(command), Map.of());
    }

    /** Runs the service with additional variables, whose values may contain {bootstrap}, {host} and {port}. */
    public Service service(List<String> command, Map<String, String> env) {
        Service service = new Service(control, command, Json.strings(description.get("variables")), env);
        services.add(service);
        Optional.ofNullable(Scope.current()).ifPresent(scope -> scope.services.add(service));
        return service;
    }

    /** Returns the timeline so far, as JSON. */
    public String timeline() {
        return control.get("timeline");
    }

    /** Returns the timeline as a self-contained HTML page. */
    public String timelineHtml() {
        return control.get("timeline.html");
    }

    /** Saves the timeline of a failed test, and returns the report to print. */
    public String reportFailure(String test) {
        return reportFailure(test, null);
    }

    /** Saves the timeline of a failed test with its error, and returns the report to print. */
    public String reportFailure(String test, Throwable error) {
        // The cluster may close before JUnit reports the failure.
        Optional.ofNullable(Scope.current()).ifPresent(scope -> scope.fail(error));
        return control.postWithError("failed", Map.of("test", test), error);
    }

    /**
     * For JUnit extensions: prints the report for the running test or class, which has thrown an exception. A failed
     * assumption gets no report. The default name applies if JUnit runs no test on this thread.
     */
    public void reportOutcome(String defaultName, Throwable thrown) {
        Scope scope = Scope.current();
        // Compares names, because a project has only one of the JUnit versions.
        if (!ASSUMPTION_FAILURES.contains(thrown.getClass().getName())) {
            System.err.println(reportFailure(scope == null ? defaultName : scope.name, thrown));
        } else if (scope != null) {
            scope.isAborted = true;
        }
    }

    /**
     * Stops the cluster.
     *
     * @throws AssertionError if the cluster replays a file, and none of the file's faults has fired
     */
    @Override
    public synchronized void close() {
        services.forEach(Service::close);
        if (process == null || isClosed) {
            return;
        }
        isClosed = true;
        OPEN_CLUSTERS.remove(this);
        try {
            checkReplay();
        } finally {
            stop();
        }
    }

    /** Checks the replays of the clusters that are still open. A JUnit listener cannot fail the run, so this only warns. */
    static void warnOfUnfiredReplays() {
        for (Cluster cluster : OPEN_CLUSTERS) {
            try {
                cluster.checkReplay();
            } catch (AssertionError | UncheckedIOException error) {
                System.err.println("highwater: warning: " + error.getMessage());
            }
        }
    }

    private void checkReplay() {
        boolean hasReplay = flags.stream().anyMatch(flag -> flag.startsWith("--replay"));
        boolean hasEndedEarly = startedIn != null && !startedIn.hasEnded && (startedIn.hasFailed || startedIn.isAborted);
        if (!hasReplay || hasEndedEarly) {
            return;
        }
        try {
            Object replayError = Json.read(control.post("check-replay", Map.of())).get("replay_error");
            if (replayError != null) {
                throw new AssertionError(replayError);
            }
        } catch (IllegalStateException refusal) {
            // Releases up to 0.1.5 reject this command.
        }
    }

    private List<StoredRecord> expect(String command, String topic, Expected expected) {
        Map<String, Object> fields = expected.toFields();
        fields.put("topic", topic);
        Scope scope = Scope.current();
        if (scope != null && scope.isTest) {
            fields.put("test", scope.name);
        }
        String response;
        try {
            response = control.post(command, fields, Math.toIntExact(expected.timeoutMs() + Control.TIMEOUT_MS));
        } catch (IllegalStateException refusal) {
            throw new AssertionError(refusal.getMessage());
        }
        List<?> records = (List<?>) Json.read(response).get("records");
        return records.stream().map(record -> new StoredRecord((Map<?, ?>) record)).collect(Collectors.toList());
    }

    private static String encode(byte[] bytes) {
        return bytes == null ? null : Base64.getEncoder().encodeToString(bytes);
    }

    private void stop() {
        marks.close();
        try {
            process.getOutputStream().close();
            System.err.print(Control.text(process.getErrorStream()));
            process.onExit().join();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}

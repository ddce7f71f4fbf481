package highwater;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;

/** A Kafka-compatible cluster with its data in memory. It ends with {@link #close}, or with this process. */
public final class Cluster implements AutoCloseable {
    private final Process process;
    private final String bootstrap;
    private final Map<String, Object> ready;
    private final Control control;
    private final Marks marks;
    private final List<Service> services = new CopyOnWriteArrayList<>();

    private Cluster(Process process) throws IOException {
        String line = new BufferedReader(new InputStreamReader(process.getInputStream(), UTF_8)).readLine();
        if (line == null) {
            throw new IllegalStateException("The cluster does not start: " + Control.text(process.getErrorStream()));
        }
        this.process = process;
        this.ready = Json.read(line);
        this.bootstrap = (String) ready.get("bootstrap");
        this.control = new Control((String) ready.get("url"));
        this.marks = Marks.open(control);
    }

    /** Starts a cluster with flags of {@code highwater test}, such as {@code --nodes=3}. */
    public static Cluster start(String... flags) {
        try {
            List<String> command = new ArrayList<>(List.of(Program.path(), "test", "--serve"));
            command.addAll(List.of(flags));
            return new Cluster(new ProcessBuilder(command).start());
        } catch (IOException error) {
            throw new UncheckedIOException("The program does not start; HIGHWATER_BIN names another one", error);
        }
    }

    /** For {@code bootstrap.servers}. */
    public String bootstrap() {
        return bootstrap;
    }

    /** For a client: {@code bootstrap.servers}, and what TLS and authentication need. The caller may change the map. */
    public Map<String, Object> clientSettings() {
        Map<String, Object> settings = new HashMap<>(Json.strings(ready.get("java")));
        settings.put("bootstrap.servers", bootstrap);
        return settings;
    }

    /** For {@code schema.registry.url}. */
    public String schemaRegistry() {
        return (String) ready.get("schema_registry");
    }

    /** The URL for records over HTTP. */
    public String restProxy() {
        return (String) ready.get("rest_proxy");
    }

    /** The address of the web UI, if the cluster was started with {@code --web-ui}. */
    public Optional<String> webUi() {
        return Optional.ofNullable((String) ready.get("page"));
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
        Service service = new Service(control, command, Json.strings(ready.get("variables")), env);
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

    /** Alias of {@link #webUi}. */
    public Optional<String> page() {
        return webUi();
    }

    /** Alias of {@link #isolate}. */
    public void cut(int node) {
        isolate(node);
    }

    /** Alias of {@link #loseResponse}. */
    public void loseAnswer(String request) {
        loseResponse(request);
    }

    /** Alias of {@link #fault}. */
    public void trouble(String request, String effect, Map<String, ?> fields) {
        fault(request, effect, fields);
    }

    /** Saves the timeline of a test that has failed, and returns what to print. */
    public String reportFailure(String test) {
        // The cluster may end before JUnit tells of the failure.
        Optional.ofNullable(Scope.current()).ifPresent(scope -> scope.hasFailed = true);
        return control.post("failed", Map.of("test", test));
    }

    @Override
    public void close() {
        services.forEach(Service::close);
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

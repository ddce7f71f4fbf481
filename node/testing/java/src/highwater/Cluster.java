package highwater;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.stream.Collectors.joining;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;

/** A Kafka-compatible cluster with its data in memory. It ends with {@link #close}, or with this process. */
public final class Cluster implements AutoCloseable {
    private static final int PATIENCE_MS = 90_000;

    private final Process process;
    private final String bootstrap;
    private final String url;

    private Cluster(Process process) throws IOException {
        String ready = new BufferedReader(new InputStreamReader(process.getInputStream(), UTF_8)).readLine();
        if (ready == null) {
            throw new IllegalStateException("The cluster does not start: " + text(process.getErrorStream()));
        }
        this.process = process;
        this.bootstrap = field(ready, "bootstrap");
        this.url = field(ready, "url");
    }

    /** Takes flags of {@code highwater test}, such as {@code --nodes=3}. */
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

    /** Creates a topic, and waits until all nodes know it. */
    public void createTopic(String name, int partitions) {
        createTopic(name, partitions, Map.of());
    }

    /** The same with settings of the topic, such as {@code retention.ms}. */
    public void createTopic(String name, int partitions, Map<String, String> settings) {
        ask("create-topic", Map.of("name", name, "partitions", partitions, "settings", settings));
    }

    /** The node that leads a partition. During an election it waits for the winner. */
    public int leader(String topic, int partition) {
        return Integer.parseInt(field(ask("leader", Map.of("topic", topic, "partition", partition)), "node"));
    }

    /** Ends a node as {@code kill -9} does. It keeps its data and its port. */
    public void kill(int node) {
        ask("kill", Map.of("node", node));
    }

    /** Starts a node again, after killing it if it runs. */
    public void restart(int node) {
        ask("restart", Map.of("node", node));
    }

    /** Cuts a node off from clients and other nodes. Its connections stay open and silent. */
    public void cut(int node) {
        ask("cut", Map.of("node", node));
    }

    /** Ends a cut. */
    public void heal(int node) {
        ask("heal", Map.of("node", node));
    }

    /** Refuses the next requests of a kind, such as "OffsetCommit". */
    public void failNext(String request, int times) {
        trouble(request, "refuse", Map.of("times", times));
    }

    /** Carries out the next request of a kind, and breaks its connection before the answer. */
    public void loseAnswer(String request) {
        trouble(request, "lose-answer", Map.of());
    }

    /** Adds any trouble. Fields: nth, times, client, group, topic, partition, ms, error. */
    public void trouble(String request, String effect, Map<String, ?> fields) {
        Map<String, Object> all = new HashMap<>(fields);
        all.putAll(Map.of("request", request, "effect", effect));
        ask("trouble", all);
    }

    /** Ends the sessions of a group's members with this {@code client.id} or member id. */
    public void expireMember(String group, String member) {
        ask("expire-member", Map.of("group", group, "member", member));
    }

    /** Skips time on the brokers. Members of groups do not expire by it. */
    public void advance(Duration time) {
        ask("advance", Map.of("ms", time.toMillis()));
    }

    /** What has happened so far, as JSON. */
    public String timeline() {
        return ask("timeline", Map.of());
    }

    /** The same as one page. */
    public String timelineHtml() {
        return ask("timeline.html", Map.of());
    }

    /** Saves the timeline of a test that has failed, and returns what to print. */
    public String reportFailure(String test) {
        return ask("failed", Map.of("test", test));
    }

    @Override
    public void close() {
        try {
            process.getOutputStream().close();
            System.err.print(text(process.getErrorStream()));
            process.onExit().join();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private String ask(String command, Map<String, ?> fields) {
        try {
            var connection = (HttpURLConnection) URI.create(url + "/" + command).toURL().openConnection(Proxy.NO_PROXY);
            connection.setReadTimeout(PATIENCE_MS);
            if (!fields.isEmpty()) {
                connection.setDoOutput(true);
                connection.getOutputStream().write(json(fields).getBytes(UTF_8));
            }
            if (connection.getResponseCode() != HttpURLConnection.HTTP_OK) {
                throw new IllegalStateException(text(connection.getErrorStream()).strip());
            }
            return text(connection.getInputStream());
        } catch (IOException error) {
            throw new UncheckedIOException(command + ": the cluster does not answer", error);
        }
    }

    private static String text(InputStream stream) throws IOException {
        return new String(stream.readAllBytes(), UTF_8);
    }

    // A JSON library could clash with the version that the service under test has.
    private static String json(Object value) {
        if (value instanceof Map) {
            var entries = ((Map<?, ?>) value).entrySet().stream();
            return entries.map(it -> json(it.getKey()) + ":" + json(it.getValue())).collect(joining(",", "{", "}"));
        }
        if (value instanceof Number) {
            return value.toString();
        }
        return value.toString().chars().mapToObj(it -> String.format("\\u%04x", it)).collect(joining("", "\"", "\""));
    }

    /** An address, or a number at the end. */
    private static String field(String json, String name) {
        return Pattern.compile('"' + name + "\":\"?([^\"}]*)").matcher(json).results().findFirst().orElseThrow().group(1);
    }
}

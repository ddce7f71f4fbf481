package highwater.internal;

import highwater.Cluster;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.regex.Pattern;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.lifecycle.Startables;
import org.testcontainers.lifecycle.TestDescription;

/**
 * The cluster behind one of our containers. This class is public only so that their packages can reach it, and changes
 * without notice.
 *
 * <p>Each container extends the class of Testcontainers that it replaces, because Spring Boot looks for those classes.
 * So they cannot share a base class, and delegate to this class instead.
 */
public final class ContainerDelegate {
    /** These variables connect the broker to its container, to other nodes or to Java. A test cluster needs none. */
    private static final Pattern IGNORED_VARIABLES = Pattern.compile("KAFKA_(CFG_)?(LISTENER.*|ADVERTISED_.*"
            + "|INTER_BROKER_.*|CONTROLLER_.*|ZOOKEEPER_.*|CONFLUENT_.*|PROCESS_ROLES"
            + "|(BROKER|NODE|CLUSTER|KRAFT_CLUSTER)_ID|ENABLE_KRAFT|LOG_DIRS?|JMX_.*|(TOOLS_)?LOG4J_.*|(.*_)?OPTS)");

    private static final Pattern SECURITY_VARIABLES = Pattern.compile("KAFKA_(.*_)?(SASL|SSL)_.*");
    private static final Pattern SECURE_LISTENER = Pattern.compile(":(SASL|SSL)");
    private static final Set<Integer> KAFKA_PORTS = Set.of(9092, 9093);
    private static final String NO_NETWORK = "the cluster listens on 127.0.0.1, where containers cannot reach it";

    private final GenericContainer<?> container;
    /** Testcontainers' default variables. They are ignored, because they assume a single node. */
    private final Map<String, String> defaults;
    private final List<String> flags = new ArrayList<>();
    private Cluster cluster;

    public ContainerDelegate(GenericContainer<?> container) {
        this.container = container;
        this.defaults = new HashMap<>(container.getEnvMap());
    }

    public synchronized void addFlags(String... more) {
        flags.addAll(List.of(more));
    }

    public synchronized void start() {
        if (cluster != null) {
            return;
        }
        if (container.getNetwork() != null) {
            throw unsupported("withNetwork", NO_NETWORK);
        }
        if (!container.getBinds().isEmpty()) {
            throw noFiles();
        }
        List<String> all = new ArrayList<>();
        container.getEnvMap().forEach((variable, value) -> {
            if (!value.equals(defaults.get(variable))) {
                setting(variable, value).ifPresent(name -> all.add("--set=" + name + "=" + value));
            }
        });
        for (String binding : container.getPortBindings()) {
            String[] ports = binding.replace("/tcp", "").split(":");
            if (ports.length > 1) {
                checkPort(Integer.parseInt(ports[ports.length - 1]));
                all.add("--port=" + ports[ports.length - 2]);
            }
        }
        all.addAll(flags);
        Startables.deepStart(container.getDependencies()).join();
        cluster = Cluster.start(all.toArray(new String[0]));
    }

    public synchronized void stop() {
        if (cluster != null) {
            Cluster stopping = cluster;
            cluster = null;
            stopping.close();
        }
    }

    public synchronized boolean isRunning() {
        return cluster != null;
    }

    public synchronized Cluster cluster() {
        if (cluster == null) {
            throw new IllegalStateException("The container does not run: call start(), or mark it with @Container");
        }
        return cluster;
    }

    /** Returns the first node's port, even if the cluster has more nodes. */
    public int mappedPort(int port) {
        checkPort(port);
        String first = cluster().bootstrap().split(",")[0];
        return Integer.parseInt(first.substring(first.lastIndexOf(':') + 1));
    }

    public void afterTest(TestDescription test, Optional<Throwable> failure) {
        if (failure.isPresent() && isRunning()) {
            cluster().reportOutcome(test.getFilesystemFriendlyName(), failure.get());
        }
    }

    public static UnsupportedOperationException noDocker() {
        return unsupported(
                "A call to Docker", "there is no container. getCluster() has topics, faults and the timeline");
    }

    public static UnsupportedOperationException noFiles() {
        return unsupported("A file in the container", "there is no container. Use withEnv for the cluster's settings");
    }

    public static UnsupportedOperationException noListener() {
        return unsupported("withListener", NO_NETWORK);
    }

    public static UnsupportedOperationException noClusterId() {
        return unsupported("withClusterId", "a test cluster generates its own id, which an admin client can read");
    }

    /** Converts a variable to the name of a broker setting, as the Apache and Confluent images do. */
    private static Optional<String> setting(String variable, String value) {
        boolean hasSecureListener = variable.endsWith("_PROTOCOL_MAP") && SECURE_LISTENER.matcher(value).find();
        if (hasSecureListener || SECURITY_VARIABLES.matcher(variable).matches()) {
            throw unsupported(variable, "use withFlags(\"--tls\", \"--credentials=USER:PASSWORD\"), and give clients "
                    + "getCluster().clientSettings()");
        }
        if (!variable.startsWith("KAFKA_") || IGNORED_VARIABLES.matcher(variable).matches()) {
            return Optional.empty();
        }
        String name = variable.replaceFirst("KAFKA_(CFG_)?", "").toLowerCase(Locale.ROOT);
        return Optional.of(name.replace('_', '.').replace("...", "-").replace("..", "_"));
    }

    private static void checkPort(int port) {
        if (!KAFKA_PORTS.contains(port)) {
            throw new IllegalArgumentException("Nothing listens for port " + port + ", only for Kafka's");
        }
    }

    private static UnsupportedOperationException unsupported(String feature, String reason) {
        return new UnsupportedOperationException(feature + " cannot work with Highwater: " + reason);
    }
}

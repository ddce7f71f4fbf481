package highwater;

import java.io.UncheckedIOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Notifies one cluster when tests begin and end. No method throws: a mark never fails a test. */
final class Marks {
    private static final int TIMEOUT_MS = 10_000;
    /** The clusters of this process, and that of {@code highwater test}. */
    private static final Set<Marks> ALL = ConcurrentHashMap.newKeySet();

    private final Control control;
    /** The test that has started the cluster, or null. */
    private final Scope owner;
    private final Set<Scope> runningTests = ConcurrentHashMap.newKeySet();

    static {
        String url = System.getenv("HIGHWATER_TEST_URL");
        if (url != null && !url.isEmpty()) {
            ALL.add(new Marks(new Control(url), null));
        }
    }

    private Marks(Control control, Scope owner) {
        this.control = control;
        this.owner = owner;
    }

    /** Registers a new cluster, and marks the running test on it, if there is one. */
    static Marks open(Control control) {
        Scope scope = Scope.current();
        Marks marks = new Marks(control, scope != null && scope.test != null ? scope : null);
        ALL.add(marks);
        if (marks.owner != null) {
            marks.begin(marks.owner);
        }
        return marks;
    }

    static void beginEverywhere(Scope test) {
        for (Marks marks : ALL) {
            // Tests may run in parallel, each with a cluster of its own.
            boolean belongsToAnotherTest = marks.owner != null && !marks.owner.hasEnded;
            if (!belongsToAnotherTest) {
                marks.begin(test);
            }
        }
    }

    static void endEverywhere(Scope test) {
        ALL.forEach(marks -> marks.end(test));
    }

    /** Ends the running tests on a cluster that is about to close, to collect the faults that never fired. */
    void close() {
        runningTests.forEach(this::end);
        ALL.remove(this);
    }

    private void begin(Scope test) {
        runningTests.add(test);
        send("begin-test", test, Map.of());
    }

    private void end(Scope test) {
        if (!runningTests.remove(test)) {
            return;
        }
        Map<String, Object> response = send("end-test", test, Map.of("failed", test.hasFailed));
        for (Object fault : (List<?>) response.getOrDefault("unmet", List.of())) {
            warn(test, "This fault never fired: " + fault);
        }
    }

    private Map<String, Object> send(String command, Scope test, Map<String, ?> more) {
        Map<String, Object> fields = new HashMap<>(more);
        fields.put("test", test.test);
        try {
            return ALL.contains(this) ? Json.read(control.post(command, fields, TIMEOUT_MS)) : Map.of();
        } catch (UncheckedIOException error) {
            if (ALL.remove(this)) {
                warn(test, "A cluster no longer receives test marks: " + error.getCause());
            }
        } catch (IllegalStateException refusal) {
            // Older releases do not support marks.
            ALL.remove(this);
        }
        return Map.of();
    }

    private static void warn(Scope test, String text) {
        System.err.println("highwater: warning: " + test.test + ": " + text);
    }
}

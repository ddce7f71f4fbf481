package highwater;

import java.io.UncheckedIOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Notifies one cluster when tests begin and end. No method throws: a mark never fails a test. */
final class Marks {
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
        Marks marks = new Marks(control, scope != null && scope.isTest ? scope : null);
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
        send("begin-test", test, Map.of(), null);
    }

    private void end(Scope test) {
        // A class has no begin mark, but shared clusters still get the error of its BeforeAll or AfterAll method.
        boolean isFailedClass = !test.isTest && test.hasFailed && owner == null;
        if (!runningTests.remove(test) && !isFailedClass) {
            return;
        }
        Map<String, Boolean> result = Map.of("failed", test.hasFailed, "skipped", test.isAborted);
        Map<String, Object> response = send("end-test", test, result, test.error);
        for (Object fault : (List<?>) response.getOrDefault("unmet", List.of())) {
            warn(test, "This fault never fired: " + fault);
        }
        if (response.get("recovery_error") != null) {
            warn(test, (String) response.get("recovery_error"));
        }
    }

    private Map<String, Object> send(String command, Scope test, Map<String, ?> more, Throwable error) {
        Map<String, Object> fields = new HashMap<>(more);
        fields.put("test", test.name);
        try {
            return ALL.contains(this) ? Json.read(control.postWithError(command, fields, error)) : Map.of();
        } catch (UncheckedIOException unreachable) {
            if (ALL.remove(this)) {
                warn(test, "A cluster no longer receives test marks: " + unreachable.getCause());
            }
        } catch (IllegalStateException refusal) {
            // Older releases do not support marks.
            ALL.remove(this);
        }
        return Map.of();
    }

    private static void warn(Scope test, String text) {
        System.err.println("highwater: warning: " + test.name + ": " + text);
    }
}

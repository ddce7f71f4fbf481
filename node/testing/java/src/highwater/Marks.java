package highwater;

import java.io.UncheckedIOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Tells one cluster where tests begin and end. No method throws: a mark never fails a test. */
final class Marks {
    private static final int PATIENCE_MS = 10_000;
    /** The clusters of this process, and that of {@code highwater test}. */
    private static final Set<Marks> ALL = ConcurrentHashMap.newKeySet();

    private final Control control;
    /** The test that has started the cluster, or null. */
    private final Scope owner;
    private final Set<Scope> begun = ConcurrentHashMap.newKeySet();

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

    /** For a cluster that has just started. If a test runs, the cluster hears of it at once. */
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
            // Tests may run side by side, each with a cluster of its own.
            boolean belongsToAnotherTest = marks.owner != null && !marks.owner.hasEnded;
            if (!belongsToAnotherTest) {
                marks.begin(test);
            }
        }
    }

    static void endEverywhere(Scope test) {
        ALL.forEach(marks -> marks.end(test));
    }

    /** A cluster that ends before its test does still has to name the faults that never fired. */
    void close() {
        begun.forEach(this::end);
        ALL.remove(this);
    }

    private void begin(Scope test) {
        begun.add(test);
        tell("begin-test", test, Map.of());
    }

    private void end(Scope test) {
        if (!begun.remove(test)) {
            return;
        }
        Map<String, Object> answer = tell("end-test", test, Map.of("failed", test.hasFailed));
        for (Object trouble : (List<?>) answer.getOrDefault("unmet", List.of())) {
            warn(test, "This fault never fired: " + trouble);
        }
    }

    private Map<String, Object> tell(String command, Scope test, Map<String, ?> more) {
        Map<String, Object> fields = new HashMap<>(more);
        fields.put("test", test.test);
        try {
            return ALL.contains(this) ? Json.read(control.post(command, fields, PATIENCE_MS)) : Map.of();
        } catch (UncheckedIOException silence) {
            if (ALL.remove(this)) {
                warn(test, "A cluster is no longer told where tests begin and end: " + silence.getCause());
            }
        } catch (IllegalStateException refusal) {
            // An older program knows no marks.
            ALL.remove(this);
        }
        return Map.of();
    }

    private static void warn(Scope test, String text) {
        System.err.println("highwater: warning: " + test.test + ": " + text);
    }
}

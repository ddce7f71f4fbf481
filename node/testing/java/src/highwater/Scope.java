package highwater;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/** A test or a class of tests that runs. JUnit runs each on one thread, with its setup and teardown. */
final class Scope {
    private static final ThreadLocal<Scope> CURRENT = new ThreadLocal<>();

    final String id;
    /** Null unless it is a test. */
    final String test;
    /** The services that end with it. */
    final List<Service> services = new CopyOnWriteArrayList<>();

    volatile boolean hasFailed;
    volatile boolean hasEnded;
    private final Scope outer = CURRENT.get();

    private Scope(String id, String test) {
        this.id = id;
        this.test = test;
    }

    /** The innermost one of this thread, or null. */
    static Scope current() {
        return CURRENT.get();
    }

    static Scope enter(String id, String test) {
        CURRENT.set(new Scope(id, test));
        return CURRENT.get();
    }

    void leave() {
        hasEnded = true;
        CURRENT.set(outer);
    }
}

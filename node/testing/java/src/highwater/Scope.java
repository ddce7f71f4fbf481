package highwater;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/** A test or a class of tests that runs. JUnit runs each on one thread, with its setup and teardown. */
final class Scope {
    enum Kind { TEST, CONTAINER }

    private static final ThreadLocal<Scope> CURRENT = new ThreadLocal<>();

    final String id;
    /** The name under which clusters know the test or class. */
    final String name;
    final boolean isTest;
    /** The services that end with it. */
    final List<Service> services = new CopyOnWriteArrayList<>();

    volatile boolean hasFailed;
    /** The first error of its setup, body or teardown, or null. */
    volatile Throwable error;
    /** Whether a failed assumption has ended it early. */
    volatile boolean isAborted;
    volatile boolean hasEnded;
    private final Scope outer = CURRENT.get();

    private Scope(String id, String name, Kind kind) {
        this.id = id;
        this.name = name;
        this.isTest = kind == Kind.TEST;
    }

    /** Returns the innermost scope of this thread, or null. */
    static Scope current() {
        return CURRENT.get();
    }

    static Scope enter(String id, String name, Kind kind) {
        CURRENT.set(new Scope(id, name, kind));
        return CURRENT.get();
    }

    /** Records a failure. The cause may be null. */
    void fail(Throwable cause) {
        hasFailed = true;
        if (error == null) {
            error = cause;
        }
    }

    void leave() {
        hasEnded = true;
        CURRENT.set(outer);
    }
}

package highwater;

import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.UniqueId;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;

/**
 * Notifies clusters when each test begins and ends, and stops the services that the test started. JUnit loads this
 * listener automatically; tests do not use it.
 */
public final class TestMarks implements TestExecutionListener {
    @Override
    public void executionStarted(TestIdentifier started) {
        Scope.Kind kind = started.isTest() ? Scope.Kind.TEST : Scope.Kind.CONTAINER;
        Scope scope = Scope.enter(started.getUniqueId(), name(started), kind);
        if (started.isTest()) {
            Marks.beginEverywhere(scope);
        }
    }

    @Override
    public void executionFinished(TestIdentifier finished, TestExecutionResult result) {
        Scope scope = Scope.current();
        // Another engine may end a test on another thread than the one that began it.
        if (scope == null || !scope.id.equals(finished.getUniqueId())) {
            return;
        }
        if (result.getStatus() == TestExecutionResult.Status.FAILED) {
            scope.fail(result.getThrowable().orElse(null));
        }
        try {
            scope.services.forEach(Service::close);
            Marks.endEverywhere(scope);
        } finally {
            scope.leave();
        }
    }

    /** Returns a name that is stable across runs, unlike a display name with arguments: {@code OrdersTest.ships#2}. */
    private static String name(TestIdentifier test) {
        Object source = test.getSource().orElse(null);
        if (!(source instanceof MethodSource)) {
            return test.getLegacyReportingName();
        }
        MethodSource method = (MethodSource) source;
        String className = method.getClassName();
        StringBuilder name = new StringBuilder(className.substring(className.lastIndexOf('.') + 1));
        name.append('.').append(method.getMethodName());
        for (UniqueId.Segment segment : UniqueId.parse(test.getUniqueId()).getSegments()) {
            if (segment.getValue().startsWith("#")) {
                name.append(segment.getValue());
            }
        }
        return name.toString();
    }
}

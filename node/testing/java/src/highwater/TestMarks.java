package highwater;

import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.UniqueId;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.TestPlan;

/**
 * Notifies clusters when each test begins and ends, and stops the services that the test started. JUnit loads this
 * listener automatically; tests do not use it.
 */
public final class TestMarks implements TestExecutionListener {
    /** The qualified names of the test classes, by their names without the package. */
    private final Map<String, Set<String>> classes = new ConcurrentHashMap<>();

    @Override
    public void testPlanExecutionStarted(TestPlan plan) {
        for (TestIdentifier root : plan.getRoots()) {
            for (TestIdentifier test : plan.getDescendants(root)) {
                Object source = test.getSource().orElse(null);
                if (source instanceof MethodSource) {
                    String className = ((MethodSource) source).getClassName();
                    classes.computeIfAbsent(withoutPackage(className), key -> ConcurrentHashMap.newKeySet()).add(className);
                }
            }
        }
    }

    @Override
    public void testPlanExecutionFinished(TestPlan plan) {
        Cluster.warnOfUnfiredReplays();
    }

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
        scope.isAborted |= result.getStatus() == TestExecutionResult.Status.ABORTED;
        try {
            scope.services.forEach(Service::close);
            Marks.endEverywhere(scope);
        } finally {
            scope.leave();
        }
    }

    /** Returns a name that is stable across runs, unlike a display name with arguments: {@code OrdersTest.ships#2}. */
    private String name(TestIdentifier test) {
        Object source = test.getSource().orElse(null);
        if (!(source instanceof MethodSource)) {
            return test.getLegacyReportingName();
        }
        MethodSource method = (MethodSource) source;
        String className = method.getClassName();
        // Existing replay files have names without the package, so it is added only where it is needed.
        boolean isAmbiguous = classes.getOrDefault(withoutPackage(className), Set.of()).size() > 1;
        StringBuilder name = new StringBuilder(isAmbiguous ? className : withoutPackage(className));
        name.append('.').append(method.getMethodName());
        for (UniqueId.Segment segment : UniqueId.parse(test.getUniqueId()).getSegments()) {
            if (segment.getValue().startsWith("#")) {
                name.append(segment.getValue());
            }
        }
        return name.toString();
    }

    private static String withoutPackage(String className) {
        return className.substring(className.lastIndexOf('.') + 1);
    }
}

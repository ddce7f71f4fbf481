import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;
import static org.junit.platform.engine.discovery.DiscoverySelectors.selectClass;

import highwater.Cluster;
import highwater.Highwater;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.DisabledIfEnvironmentVariable;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;
import org.junit.platform.launcher.listeners.SummaryGeneratingListener;
import org.junit.platform.launcher.listeners.TestExecutionSummary;

/** How the extension reports failures. The nested classes fail on purpose, and Maven does not run them itself. */
@DisabledIfEnvironmentVariable(named = "HIGHWATER_TEST_URL", matches = ".+", disabledReason = "would fail the run")
class FailureTest {
    @Highwater
    static class BadSetup {
        @BeforeAll
        static void connect(Cluster kafka) {
            throw new IllegalStateException("no database");
        }

        @Test
        void neverRuns() {}
    }

    @Highwater
    static class BadTeardown {
        @Test
        void passes(Cluster kafka) {}

        @AfterEach
        void disconnect() {
            throw new IllegalStateException("cannot close", new IOException("still connected"));
        }
    }

    @Highwater(replay = "mistake.toml")
    static class UnfiredReplay {
        @Test
        void commitsNothing(Cluster kafka) {}

        @Test
        void isSkipped(Cluster kafka) {
            assumeTrue(false);
        }
    }

    @Highwater
    static class ReplayOnSharedCluster {
        @BeforeAll
        static void share(Cluster kafka) {}

        @Test
        @Highwater(replay = "mistake.toml")
        void getsNoFault(Cluster kafka) {}
    }

    static class ReplayWithoutCluster {
        @Test
        @Highwater(replay = "mistake.toml")
        void getsNoFault() {}
    }

    @Test
    void aReplayFailsIfNoClusterLoadsItsFile() {
        for (Class<?> tests : new Class<?>[] {ReplayOnSharedCluster.class, ReplayWithoutCluster.class}) {
            String message = run(tests).getFailures().get(0).getException().getMessage();
            assertTrue(message.contains("was not loaded"), message);
        }
    }

    @Test
    void theTimelineHasErrorsOfSetupAndTeardown() throws IOException {
        assertTrue(timelineOf(BadSetup.class).contains("no database"));
        assertTrue(timelineOf(BadTeardown.class).contains("still connected"));
    }

    @Test
    void aReplayFailsIfNoFaultFires() {
        TestExecutionSummary summary = run(UnfiredReplay.class);
        assertEquals(1, summary.getTestsAbortedCount());
        assertEquals(1, summary.getTestsFailedCount());
        String message = summary.getFailures().get(0).getException().getMessage();
        assertTrue(message.contains("earnings"), message);
    }

    private static String timelineOf(Class<?> tests) throws IOException {
        assertEquals(1, run(tests).getTotalFailureCount());
        try (var files = Files.newDirectoryStream(Path.of("highwater-test"), "*" + tests.getSimpleName() + "*")) {
            Path file = files.iterator().next();
            String timeline = Files.readString(file);
            Files.delete(file);
            return timeline;
        }
    }

    private static TestExecutionSummary run(Class<?> tests) {
        var listener = new SummaryGeneratingListener();
        var request = LauncherDiscoveryRequestBuilder.request().selectors(selectClass(tests)).build();
        LauncherFactory.create().execute(request, listener);
        return listener.getSummary();
    }
}

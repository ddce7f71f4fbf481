package highwater;

import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;

/** Starts and ends the clusters of {@link Highwater}, and saves the timelines of failed tests. */
public final class HighwaterExtension implements ParameterResolver, AfterEachCallback, AfterAllCallback {
    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == Cluster.class;
    }

    @Override
    @SuppressWarnings("deprecation") // JUnit 5 lacks the replacement, computeIfAbsent.
    public Cluster resolveParameter(ParameterContext parameter, ExtensionContext context) {
        return store(context).getOrComputeIfAbsent(Cluster.class, key -> Cluster.start(flags(context)), Cluster.class);
    }

    @Override
    public void afterEach(ExtensionContext context) {
        try {
            if (context.getExecutionException().isEmpty()) {
                checkOptionsWereApplied(context);
            }
        } finally {
            finish(context);
        }
    }

    @Override
    public void afterAll(ExtensionContext context) {
        finish(context);
    }

    /** An annotation has no effect if its test takes no cluster, or receives the shared one of an enclosing class. */
    private static void checkOptionsWereApplied(ExtensionContext context) {
        Cluster cluster = store(context).get(Cluster.class, Cluster.class);
        // The annotation of a class may also cover tests that need no cluster.
        if (cluster == null && !AnnotationSupport.isAnnotated(context.getElement(), Highwater.class)) {
            return;
        }
        List<String> ignored = new ArrayList<>(List.of(flags(context)));
        if (cluster != null) {
            ignored.removeAll(cluster.flags);
        }
        String reason = cluster == null ? "the test has no Cluster parameter" : "the test shares its class's cluster";
        if (ignored.stream().anyMatch(flag -> flag.startsWith("--replay="))) {
            throw new AssertionError("The replay file of @Highwater was not loaded, because " + reason);
        }
        if (!ignored.isEmpty()) {
            String test = context.getDisplayName();
            System.err.println("highwater: warning: " + test + ": @Highwater has no effect, because " + reason);
        }
    }

    private static void finish(ExtensionContext context) {
        Cluster cluster = store(context).get(Cluster.class, Cluster.class);
        if (cluster == null) {
            return;
        }
        try {
            context.getExecutionException().ifPresent(error -> cluster.reportOutcome(context.getDisplayName(), error));
        } finally {
            // A store removes only its own values, so a test does not close the cluster of its class.
            Optional.ofNullable(store(context).remove(Cluster.class, Cluster.class)).ifPresent(Cluster::close);
        }
    }

    private static ExtensionContext.Store store(ExtensionContext context) {
        return context.getStore(ExtensionContext.Namespace.create(HighwaterExtension.class));
    }

    private static String[] flags(ExtensionContext context) {
        Highwater options = AnnotationSupport.findAnnotation(context.getElement(), Highwater.class).orElse(null);
        if (options == null) {
            return context.getParent().map(HighwaterExtension::flags).orElse(new String[0]);
        }
        List<String> flags = new ArrayList<>();
        if (options.nodes() != 0) {
            flags.add("--nodes=" + options.nodes());
        }
        if (!options.replay().isEmpty()) {
            flags.add("--replay=" + options.replay());
        }
        if (options.tls()) {
            flags.add("--tls");
        }
        if (!options.credentials().isEmpty()) {
            flags.add("--credentials=" + options.credentials());
        }
        if (options.webUi()) {
            flags.add("--web-ui");
        }
        for (String setting : options.settings()) {
            flags.add("--set=" + setting);
        }
        return flags.toArray(new String[0]);
    }
}

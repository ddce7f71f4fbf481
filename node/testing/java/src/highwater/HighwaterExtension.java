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
    public Cluster resolveParameter(ParameterContext parameter, ExtensionContext context) {
        return store(context).getOrComputeIfAbsent(Cluster.class, key -> Cluster.start(flags(context)), Cluster.class);
    }

    @Override
    public void afterEach(ExtensionContext context) {
        Cluster cluster = store(context).get(Cluster.class, Cluster.class);
        try {
            if (cluster != null && context.getExecutionException().isPresent()) {
                String test = context.getRequiredTestClass().getSimpleName() + "." + context.getDisplayName();
                System.err.println(cluster.reportFailure(test));
            }
        } finally {
            afterAll(context);
        }
    }

    /** A store removes only its own values, so a test does not end the cluster of its class. */
    @Override
    public void afterAll(ExtensionContext context) {
        Optional.ofNullable(store(context).remove(Cluster.class, Cluster.class)).ifPresent(Cluster::close);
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
        for (String setting : options.settings()) {
            flags.add("--set=" + setting);
        }
        return flags.toArray(new String[0]);
    }
}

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
        finish(context);
    }

    @Override
    public void afterAll(ExtensionContext context) {
        finish(context);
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
        String credentials = options.credentials().isEmpty() ? options.login() : options.credentials();
        if (!credentials.isEmpty()) {
            flags.add("--login=" + credentials);
        }
        if (options.webUi() || options.page()) {
            flags.add("--page");
        }
        for (String setting : options.settings()) {
            flags.add("--set=" + setting);
        }
        return flags.toArray(new String[0]);
    }
}

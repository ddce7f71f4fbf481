package highwater;

import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/**
 * Gives each test a fresh {@link Cluster} as a parameter. If a {@code BeforeAll} method or the constructor takes one,
 * all tests of the class share it.
 */
@Target({ElementType.TYPE, ElementType.METHOD})
@Retention(RetentionPolicy.RUNTIME)
@Inherited
@ExtendWith(HighwaterExtension.class)
public @interface Highwater {
    /** How many nodes the cluster has. By default one, or the number in the replay file. */
    int nodes() default 0;

    /** Settings of the brokers, each as {@code name=value}. */
    String[] settings() default {};

    /** The path of a replay file. */
    String replay() default "";

    /** Whether clients must use TLS. {@link Cluster#clientSettings} has what they need. */
    boolean tls() default false;

    /** {@code user:password}, if clients must authenticate. {@link Cluster#clientSettings} has what they need. */
    String credentials() default "";

    /** Whether the cluster has the web UI, at {@link Cluster#webUi}. */
    boolean webUi() default false;
}

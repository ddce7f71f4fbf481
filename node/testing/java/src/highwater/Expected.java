package highwater;

import java.time.Duration;
import java.util.Base64;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

/** The records that {@link Cluster#waitFor} and {@link Cluster#assertAtLeastOnce} expect. Instances are immutable. */
public final class Expected {
    private static final Expected DEFAULTS = new Expected(Map.of("timeout_ms", 30_000L));

    private final Map<String, Object> fields;

    private Expected(Map<String, Object> fields) {
        this.fields = fields;
    }

    /** At least this many records. Only {@link Cluster#waitFor} accepts a count. */
    public static Expected count(int count) {
        return DEFAULTS.with("count", count);
    }

    /** A record with each of these values. A value that is listed twice must occur twice. */
    public static Expected values(String... values) {
        return values(List.of(values));
    }

    public static Expected values(Collection<String> values) {
        return DEFAULTS.with("values", List.copyOf(values));
    }

    public static Expected valueBytes(Collection<byte[]> values) {
        return DEFAULTS.with("values_base64", encode(values));
    }

    /** A record with each of these keys. A key that is listed twice must occur twice. */
    public static Expected keys(String... keys) {
        return keys(List.of(keys));
    }

    public static Expected keys(Collection<String> keys) {
        return DEFAULTS.with("keys", List.copyOf(keys));
    }

    public static Expected keyBytes(Collection<byte[]> keys) {
        return DEFAULTS.with("keys_base64", encode(keys));
    }

    /** Replaces the default timeout of 30 seconds. */
    public Expected within(Duration timeout) {
        return with("timeout_ms", timeout.toMillis());
    }

    /** Includes the records that were stored before the test began. */
    public Expected fromBeginning() {
        return with("from_beginning", true);
    }

    long timeoutMs() {
        return (Long) fields.get("timeout_ms");
    }

    Map<String, Object> toFields() {
        return new HashMap<>(fields);
    }

    private Expected with(String name, Object value) {
        Map<String, Object> copy = toFields();
        copy.put(name, value);
        return new Expected(copy);
    }

    private static List<String> encode(Collection<byte[]> items) {
        return items.stream().map(Base64.getEncoder()::encodeToString).collect(Collectors.toList());
    }
}

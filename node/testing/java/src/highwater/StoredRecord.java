package highwater;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** A record that was read from a topic. Its key, its value and the values of its headers may be null. */
public final class StoredRecord extends RecordPosition {
    private final Map<?, ?> fields;

    StoredRecord(Map<?, ?> fields) {
        super(fields);
        this.fields = fields;
    }

    /** The key, decoded as UTF-8. */
    public String key() {
        return text(keyBytes());
    }

    /** The value, decoded as UTF-8. */
    public String value() {
        return text(valueBytes());
    }

    public byte[] keyBytes() {
        return decode(fields.get("key_base64"));
    }

    public byte[] valueBytes() {
        return decode(fields.get("value_base64"));
    }

    /** The last value of each header, decoded as UTF-8. */
    public Map<String, String> headers() {
        Map<String, String> headers = new LinkedHashMap<>();
        for (Object element : (List<?>) fields.get("headers")) {
            Map<?, ?> header = (Map<?, ?>) element;
            headers.put((String) header.get("key"), text(decode(header.get("value_base64"))));
        }
        return headers;
    }

    @Override
    public String toString() {
        return key() + "=" + value() + " (" + super.toString() + ")";
    }

    private static byte[] decode(Object base64) {
        return base64 == null ? null : Base64.getDecoder().decode((String) base64);
    }

    private static String text(byte[] bytes) {
        return bytes == null ? null : new String(bytes, UTF_8);
    }
}

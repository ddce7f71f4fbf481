package highwater;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;

/**
 * A client of a cluster's control API. It throws IllegalStateException if the cluster rejects a request, and
 * UncheckedIOException if the cluster does not respond.
 */
final class Control {
    static final int TIMEOUT_MS = 90_000;
    private static final int ERROR_CHARS_MAX = 4000;
    private static final int CAUSES_MAX = 5;

    private final String url;

    Control(String url) {
        this.url = url;
    }

    String get(String command) {
        return send(command, null, TIMEOUT_MS);
    }

    String post(String command, Map<String, ?> fields) {
        return post(command, fields, TIMEOUT_MS);
    }

    String post(String command, Map<String, ?> fields, int timeoutMs) {
        return send(command, Json.write(fields), timeoutMs);
    }

    /** Adds a test's error to the request, unless it is null. */
    String postWithError(String command, Map<String, ?> fields, Throwable error) {
        Map<String, Object> all = new HashMap<>(fields);
        if (error != null) {
            all.put("error", describe(error));
        }
        try {
            return post(command, all);
        } catch (IllegalStateException refusal) {
            // Releases up to 0.1.5 reject these fields.
            if (!all.keySet().removeAll(Set.of("error", "skipped"))) {
                throw refusal;
            }
            return post(command, all);
        }
    }

    private static String describe(Throwable error) {
        StringBuilder text = new StringBuilder(error.toString());
        Throwable cause = error.getCause();
        for (int depth = 0; cause != null && depth < CAUSES_MAX; depth++) {
            text.append("\nCaused by: ").append(cause);
            cause = cause.getCause();
        }
        return text.substring(0, Math.min(text.length(), ERROR_CHARS_MAX));
    }

    private String send(String command, String body, int timeoutMs) {
        try {
            var connection = (HttpURLConnection) URI.create(url + "/" + command).toURL().openConnection(Proxy.NO_PROXY);
            connection.setConnectTimeout(timeoutMs);
            connection.setReadTimeout(timeoutMs);
            if (body != null) {
                connection.setDoOutput(true);
                connection.getOutputStream().write(body.getBytes(UTF_8));
            }
            int status = connection.getResponseCode();
            if (status != HttpURLConnection.HTTP_OK) {
                InputStream reason = connection.getErrorStream();
                String message = reason == null ? command + ": status " + status : text(reason).strip();
                throw new IllegalStateException(message);
            }
            return text(connection.getInputStream());
        } catch (IOException error) {
            throw new UncheckedIOException(command + ": the cluster does not respond", error);
        }
    }

    static String text(InputStream stream) throws IOException {
        return new String(stream.readAllBytes(), UTF_8);
    }
}

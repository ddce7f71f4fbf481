package highwater;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;
import java.util.Map;

/** The admin port of a test cluster. A refusal is an IllegalStateException, and silence an UncheckedIOException. */
final class Control {
    private static final int PATIENCE_MS = 90_000;

    private final String url;

    Control(String url) {
        this.url = url;
    }

    String get(String command) {
        return send(command, null, PATIENCE_MS);
    }

    String post(String command, Map<String, ?> fields) {
        return post(command, fields, PATIENCE_MS);
    }

    String post(String command, Map<String, ?> fields, int patienceMs) {
        return send(command, Json.write(fields), patienceMs);
    }

    private String send(String command, String body, int patienceMs) {
        try {
            var connection = (HttpURLConnection) URI.create(url + "/" + command).toURL().openConnection(Proxy.NO_PROXY);
            connection.setConnectTimeout(patienceMs);
            connection.setReadTimeout(patienceMs);
            if (body != null) {
                connection.setDoOutput(true);
                connection.getOutputStream().write(body.getBytes(UTF_8));
            }
            int status = connection.getResponseCode();
            if (status != HttpURLConnection.HTTP_OK) {
                InputStream why = connection.getErrorStream();
                throw new IllegalStateException(why == null ? command + ": status " + status : text(why).strip());
            }
            return text(connection.getInputStream());
        } catch (IOException error) {
            throw new UncheckedIOException(command + ": the cluster does not answer", error);
        }
    }

    static String text(InputStream stream) throws IOException {
        return new String(stream.readAllBytes(), UTF_8);
    }
}

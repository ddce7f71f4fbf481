package highwater;

import static java.util.stream.Collectors.joining;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Writes requests and reads the program's responses. A library could clash with the version that the service has. */
final class Json {
    private final String text;
    private int position;

    private Json(String text) {
        this.text = text;
    }

    static String write(Object value) {
        if (value instanceof Map) {
            var entries = ((Map<?, ?>) value).entrySet().stream();
            return entries.map(it -> write(it.getKey()) + ":" + write(it.getValue())).collect(joining(",", "{", "}"));
        }
        if (value instanceof List) {
            return ((List<?>) value).stream().map(Json::write).collect(joining(",", "[", "]"));
        }
        if (value == null || value instanceof Number || value instanceof Boolean) {
            return String.valueOf(value);
        }
        return value.toString().codePoints().mapToObj(Json::escape).collect(joining("", "\"", "\""));
    }

    private static String escape(int codePoint) {
        boolean needsEscape = codePoint < ' ' || codePoint == '"' || codePoint == '\\';
        return needsEscape ? String.format("\\u%04x", codePoint) : Character.toString(codePoint);
    }

    /** Reads an object as the program writes it: without spaces, and with whole numbers. */
    static Map<String, Object> read(String text) {
        return new Json(text).object();
    }

    /** Converts a parsed object to a map of strings. Null becomes an empty map. */
    static Map<String, String> strings(Object object) {
        Map<String, String> strings = new LinkedHashMap<>();
        if (object != null) {
            ((Map<?, ?>) object).forEach((name, value) -> strings.put((String) name, (String) value));
        }
        return strings;
    }

    private Object value() {
        switch (text.charAt(position)) {
            case '{':
                return object();
            case '[':
                return list();
            case '"':
                return string();
            default:
                return literal();
        }
    }

    private Map<String, Object> object() {
        Map<String, Object> object = new LinkedHashMap<>();
        expect('{');
        while (!skip('}')) {
            skip(',');
            String name = string();
            expect(':');
            object.put(name, value());
        }
        return object;
    }

    private List<Object> list() {
        List<Object> list = new ArrayList<>();
        expect('[');
        while (!skip(']')) {
            skip(',');
            list.add(value());
        }
        return list;
    }

    private String string() {
        StringBuilder string = new StringBuilder();
        expect('"');
        while (!skip('"')) {
            string.append(skip('\\') ? escaped() : text.charAt(position++));
        }
        return string.toString();
    }

    private char escaped() {
        if (skip('u')) {
            position += 4;
            return (char) Integer.parseInt(text.substring(position - 4, position), 16);
        }
        return "\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(text.charAt(position++)));
    }

    private Object literal() {
        int start = position;
        while (",]}".indexOf(text.charAt(position)) < 0) {
            position++;
        }
        String literal = text.substring(start, position);
        if (literal.equals("true") || literal.equals("false")) {
            return Boolean.valueOf(literal);
        }
        return literal.equals("null") ? null : Long.valueOf(literal);
    }

    private boolean skip(char expected) {
        boolean matches = text.charAt(position) == expected;
        if (matches) {
            position++;
        }
        return matches;
    }

    private void expect(char expected) {
        if (!skip(expected)) {
            throw new IllegalStateException("The program's response is not valid JSON: " + text);
        }
    }
}

package highwater;

import static java.util.stream.Collectors.joining;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Writes requests and reads the program's answers. A library could clash with the version that the service has. */
final class Json {
    private final String text;
    private int at;

    private Json(String text) {
        this.text = text;
    }

    static String write(Object value) {
        if (value instanceof Map) {
            var entries = ((Map<?, ?>) value).entrySet().stream();
            return entries.map(it -> write(it.getKey()) + ":" + write(it.getValue())).collect(joining(",", "{", "}"));
        }
        if (value instanceof Number || value instanceof Boolean) {
            return value.toString();
        }
        return value.toString().chars().mapToObj(it -> String.format("\\u%04x", it)).collect(joining("", "\"", "\""));
    }

    /** Reads an object as the program writes it: without spaces, and with whole numbers. */
    static Map<String, Object> read(String text) {
        return new Json(text).object();
    }

    /** The texts in an object that was read; none if it was missing. */
    static Map<String, String> texts(Object object) {
        Map<String, String> texts = new LinkedHashMap<>();
        if (object != null) {
            ((Map<?, ?>) object).forEach((name, value) -> texts.put((String) name, (String) value));
        }
        return texts;
    }

    private Object value() {
        switch (text.charAt(at)) {
            case '{':
                return object();
            case '[':
                return list();
            case '"':
                return string();
            default:
                return word();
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
            string.append(skip('\\') ? escaped() : text.charAt(at++));
        }
        return string.toString();
    }

    private char escaped() {
        if (skip('u')) {
            at += 4;
            return (char) Integer.parseInt(text.substring(at - 4, at), 16);
        }
        return "\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(text.charAt(at++)));
    }

    private Object word() {
        int start = at;
        while (",]}".indexOf(text.charAt(at)) < 0) {
            at++;
        }
        String word = text.substring(start, at);
        if (word.equals("true") || word.equals("false")) {
            return Boolean.valueOf(word);
        }
        return word.equals("null") ? null : Long.valueOf(word);
    }

    private boolean skip(char wanted) {
        boolean isThere = text.charAt(at) == wanted;
        if (isThere) {
            at++;
        }
        return isThere;
    }

    private void expect(char wanted) {
        if (!skip(wanted)) {
            throw new IllegalStateException("The program's answer is not the JSON that was expected: " + text);
        }
    }
}

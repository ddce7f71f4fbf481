import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.function.Consumer;

/** Makes random Avro schemas and small changes to them. Names often collide by design; some results are invalid. */
final class Generator {
  /** A schema that others may refer to, with a second type inside of it. */
  static final String LIBRARY =
      "{\"type\":\"record\",\"name\":\"Address\",\"namespace\":\"lib\",\"fields\":[{\"name\":\"kind\","
          + "\"type\":{\"type\":\"enum\",\"name\":\"Kind\",\"symbols\":[\"A\",\"B\"]}}]}";

  private static final JsonNodeFactory JSON = JsonNodeFactory.instance;
  private static final String[] PRIMITIVES = {"null", "boolean", "int", "long", "float", "double", "bytes", "string"};
  private static final String[] NAMESPACES = {"", "n", "n.m", "other"};
  private static final String[] FIELDS = {"a", "b", "c", "d", "e", "_f", "größe"};
  private static final String[] SYMBOLS = {"A", "B", "C", "D"};
  /** Defaults and attributes, in spellings that Java prints in another way. */
  private static final String[] VALUES = {
    "null", "true", "0", "-0", "7", "4294967296", "1.50", "1e3", "1E-7", "12345678.9", "0.001", "\"\"", "\"A\"", "\"1\"",
    "\"NaN\"", "\"\\u00e9\\/\\t\\u001f \\ud83d\\ude00\"", "[]", "[ 1.0, \"x\" ]", "{ }", "{\"z\": 1, \"a\": {\"b\": 2e0}}"
  };

  private final Random random;
  private final boolean usesLibrary;
  private final List<String> names = new ArrayList<>();

  Generator(Random random, boolean usesLibrary) {
    this.random = random;
    this.usesLibrary = usesLibrary;
  }

  JsonNode schema() {
    return oneIn(5) ? type(3) : record(3);
  }

  /** A copy with one or two changes. */
  JsonNode changed(JsonNode schema) {
    ArrayNode holder = JSON.arrayNode().add(schema.<JsonNode>deepCopy());
    for (int changes = oneIn(4) ? 2 : 1; changes > 0; changes--) {
      List<Slot> slots = new ArrayList<>();
      collect(holder.get(0), type -> holder.set(0, type), slots);
      // Half of the changes go to a named type, which has the most ways to change.
      List<Slot> named = slots.stream().filter(slot -> slot.type().has("name")).toList();
      List<Slot> choices = named.isEmpty() || oneIn(2) ? slots : named;
      change(choices.get(random.nextInt(choices.size())));
    }
    return holder.get(0);
  }

  /** A position in a schema that holds a type. */
  private record Slot(JsonNode type, Consumer<JsonNode> replace) {}

  private static void collect(JsonNode type, Consumer<JsonNode> replace, List<Slot> slots) {
    slots.add(new Slot(type, replace));
    if (type instanceof ArrayNode union) {
      for (int i = 0; i < union.size(); i++) {
        int index = i;
        collect(union.get(index), branch -> union.set(index, branch), slots);
      }
    }
    for (String key : List.of("items", "values")) {
      if (type.has(key)) {
        collect(type.get(key), inner -> ((ObjectNode) type).set(key, inner), slots);
      }
    }
    for (JsonNode field : type.path("fields")) {
      collect(field.get("type"), inner -> ((ObjectNode) field).set("type", inner), slots);
    }
  }

  private void change(Slot slot) {
    JsonNode type = slot.type();
    if (oneIn(12)) {
      slot.replace().accept(type(1));
    } else if (type instanceof ArrayNode union) {
      if (union.isEmpty() || oneIn(2)) {
        union.insert(0, branch(1));
      } else {
        union.remove(random.nextInt(union.size()));
      }
    } else if (oneIn(8)) {
      slot.replace().accept(JSON.arrayNode().add("null").add(type));
    } else if (type.has("name")) {
      changeNamed((ObjectNode) type);
    } else {
      slot.replace().accept(primitive());
    }
  }

  private void changeNamed(ObjectNode type) {
    if (oneIn(8)) {
      type.put("namespace", pick(NAMESPACES));
    } else if (oneIn(5)) {
      if (!oneIn(3)) {
        type.withArray("aliases").add((oneIn(3) ? pick(NAMESPACES) + "." : "") + type.get("name").asText());
      }
      type.put("name", name());
    } else if (type.has("size")) {
      type.put("size", random.nextInt(3));
    } else if (type.has("symbols")) {
      symbols(type);
    } else {
      changeFields(type.withArray("fields"));
    }
  }

  private void changeFields(ArrayNode fields) {
    if (fields.isEmpty() || oneIn(3)) {
      fields.add(field(pick(FIELDS) + random.nextInt(3), 1));
      return;
    }
    int index = random.nextInt(fields.size());
    ObjectNode field = (ObjectNode) fields.get(index);
    switch (random.nextInt(5)) {
      case 0 -> fields.remove(index);
      case 1 -> fields.add(fields.remove(index));
      case 2 -> field.remove("default");
      default -> {
        if (oneIn(2)) {
          field.withArray("aliases").add(field.get("name"));
        }
        field.put("name", pick(FIELDS) + random.nextInt(3));
      }
    }
  }

  private JsonNode type(int depth) {
    if (depth == 0 || !oneIn(4)) {
      return branch(depth);
    }
    ArrayNode union = JSON.arrayNode();
    for (int count = oneIn(30) ? 0 : 1 + random.nextInt(3); count > 0; count--) {
      union.add(branch(depth - 1));
    }
    return union;
  }

  /** Any type but a union. */
  private JsonNode branch(int depth) {
    return switch (random.nextInt(depth == 0 ? 8 : 13)) {
      case 0 -> reference();
      case 1 -> symbols(named("enum"));
      case 2 -> named("fixed").put("size", random.nextInt(3));
      case 8 -> attributes(JSON.objectNode().put("type", "array").set("items", type(depth - 1)));
      case 9 -> attributes(JSON.objectNode().put("type", "map").set("values", type(depth - 1)));
      case 10, 11, 12 -> record(depth);
      default -> primitive();
    };
  }

  private JsonNode primitive() {
    if (!oneIn(4)) {
      return JSON.textNode(pick(PRIMITIVES));
    }
    ObjectNode type = JSON.objectNode().put("type", pick(PRIMITIVES));
    if (oneIn(2)) {
      type.put("logicalType", pick("date", "decimal", "timestamp-millis", "uuid", "unknown")).put("precision", 4);
    }
    return attributes(type);
  }

  /** The name of an enclosing type, of an earlier one, or of the next. It may be in another namespace. */
  private JsonNode reference() {
    if (usesLibrary && oneIn(2)) {
      return JSON.textNode(pick("lib.Address", "lib.Kind"));
    }
    String next = "T" + names.size();
    String name = names.isEmpty() || oneIn(6) ? next : names.get(random.nextInt(names.size()));
    return oneIn(6) ? JSON.objectNode().put("type", name) : JSON.textNode(name);
  }

  private ObjectNode record(int depth) {
    ObjectNode record = named(oneIn(20) ? "error" : "record");
    ArrayNode fields = record.putArray("fields");
    for (String name : FIELDS) {
      if (oneIn(3)) {
        fields.add(field(name, depth - 1));
      }
    }
    return attributes(record);
  }

  private ObjectNode field(String name, int depth) {
    ObjectNode field = JSON.objectNode().put("name", name).set("type", type(depth));
    if (oneIn(3)) {
      field.putRawValue("default", new RawValue(pick(VALUES)));
    }
    if (oneIn(10)) {
      field.put("order", pick("ascending", "DESCENDING", "ignore"));
    }
    if (oneIn(25)) {
      field.putArray("aliases").add(pick(FIELDS));
    }
    return attributes(field);
  }

  private ObjectNode symbols(ObjectNode type) {
    List<String> symbols = new ArrayList<>(List.of(SYMBOLS).subList(0, 1 + random.nextInt(SYMBOLS.length)));
    Collections.shuffle(symbols, random);
    symbols.forEach(type.putArray("symbols")::add);
    if (oneIn(4)) {
      type.put("default", "A");
    }
    return attributes(type);
  }

  private ObjectNode named(String keyword) {
    ObjectNode type = JSON.objectNode().put("type", keyword).put("name", name());
    if (oneIn(6)) {
      type.put("namespace", pick(NAMESPACES));
    }
    return type;
  }

  private String name() {
    String simple = oneIn(40) ? pick("T0", "T1", "map") : "T" + names.size();
    String name = oneIn(6) ? pick(NAMESPACES) + "." + simple : simple;
    names.add(name);
    return name;
  }

  /** Sometimes adds a doc and foreign attributes, and shuffles the keys. */
  private ObjectNode attributes(ObjectNode node) {
    for (String key : List.of("doc", "connect.name", "x")) {
      if (oneIn(8)) {
        node.putRawValue(key, new RawValue(pick(VALUES)));
      }
    }
    List<Map.Entry<String, JsonNode>> members = new ArrayList<>(node.properties());
    Collections.shuffle(members, random);
    ObjectNode shuffled = JSON.objectNode();
    members.forEach(member -> shuffled.set(member.getKey(), member.getValue()));
    return shuffled;
  }

  private boolean oneIn(int odds) {
    return random.nextInt(odds) == 0;
  }

  private String pick(String... choices) {
    return choices[random.nextInt(choices.length)];
  }
}

//! Tests of the stored text, the normalised form and the descriptor of Protobuf schemas, and of the errors for
//! invalid schemas.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{parse, proto3, schema};
use crate::protobuf::NESTING_MAX;
use crate::protobuf::wire::ProtoWireWriter;

/// A schema with every kind of declaration, in a different order from the one in which the registry prints and
/// stores them.
pub(super) const ALL_DECLARATIONS: &str = r#"
    syntax = 'proto2';
    service Fleet { rpc Find(Ride) returns (stream .city.Ride) { option deprecated = true; } rpc Ping(Ride) returns (Ride) {} }
    import public "google/type/date.proto"; import "google/protobuf/descriptor.proto";
    package city; // a comment
    enum Kind { CAB = 1; NONE = 0 [deprecated = true]; option allow_alias = true; reserved 5 to max; }
    extend google.protobuf.FieldOptions { optional Ride rule = 5000; }
    message Ride {
        message Stop { enum Side { LEFT = 0; } optional Side side = 1 [default = LEFT]; }
        extensions 100 to 199, 300;
        repeated group Leg = 6 { required int32 metres = 7; }
        oneof pay { string card = 5; bool cash = 4; }
        optional string note = 0x2 [json_name = "n", default = 'it\'s' "\x21\n", (rule).note = "x"];
        map < string , Stop > stops = 1 [(rule) = { fare: 1.50 tags: "a" tags: "b"; inner { on: true } }];
        /* another */ reserved "old"; reserved 9 to 11, 8;
        option deprecated = true;;
    }
    option java_package = "x";
"#;

#[test]
fn the_stored_text_has_confluents_layout() {
    // Confluent indents the blank lines of nested messages. The tilde prevents editors from trimming that
    // whitespace.
    let expected = r#"syntax = "proto2";
package city;

import "google/protobuf/descriptor.proto";
import public "google/type/date.proto";

option java_package = "x";

message Ride {
  reserved "old";
  reserved 9 to 11, 8;

  option deprecated = true;

  optional string note = 2 [
    (rule).note = "x",
    default = "it\'s!\n",
    json_name = "n"
  ];
  map<string, Stop> stops = 1 [(rule) = {
    fare: 1.50,
    tags: [
      "a",
      "b"
    ],
    inner: {
      on: true
    }
  }];

  oneof pay {
    string card = 5;
    bool cash = 4;
  }

  repeated group Leg = 6 {
    required int32 metres = 7;
  }

  extensions 100 to 199, 300;

  message Stop {
    optional Side side = 1 [default = LEFT];
  ~
    enum Side {
      LEFT = 0;
    }
  }
}
enum Kind {
  reserved 5 to max;
  option allow_alias = true;
  CAB = 1;
  NONE = 0 [deprecated = true];
}

extend google.protobuf.FieldOptions {
  optional Ride rule = 5000;
}

service Fleet {
  rpc Find (Ride) returns (stream .city.Ride) {
    option deprecated = true;
  };
  rpc Ping (Ride) returns (Ride);
}
"#;
    assert_eq!(schema(ALL_DECLARATIONS).text(), expected.replace('~', ""));
    let with_bom_and_crlf = format!("\u{feff}{}", ALL_DECLARATIONS.replace('\n', "\r\n"));
    assert_eq!(schema(&with_bom_and_crlf).text(), expected.replace('~', ""));
}

#[test]
fn the_normal_form_sorts_declarations_and_qualifies_names() {
    let normal = r#"
        package city;
        import "google/protobuf/descriptor.proto"; import public "google/type/date.proto";
        option java_package = "x";
        message Ride {
            reserved 8; reserved 9 to 11; reserved "old";
            option deprecated = true;
            map<string, .city.Ride.Stop> stops = 1 [(city.rule) = { fare: 1.5, inner: { on: true }, tags: ["a", "b"] }];
            optional string note = 2 [(city.rule) = { note: "x" }, default = "it's!\n", json_name = "n"];
            oneof pay { bool cash = 4; string card = 5; }
            repeated group Leg = 6 { required int32 metres = 7; }
            extensions 100 to 199; extensions 300;
            message Stop { optional .city.Ride.Stop.Side side = 1 [default = LEFT]; enum Side { LEFT = 0; } }
        }
        enum Kind { reserved 5 to max; option allow_alias = true; NONE = 0 [deprecated = true]; CAB = 1; }
        extend .google.protobuf.FieldOptions { optional .city.Ride rule = 5000; }
        service Fleet {
            rpc Find(.city.Ride) returns (stream .city.Ride) { option deprecated = true; }
            rpc Ping(.city.Ride) returns (.city.Ride);
        }"#;
    assert_eq!(schema(ALL_DECLARATIONS).normalized().unwrap().text(), schema(normal).text());
}

#[test]
fn the_normal_form_merges_option_assignments_and_formats_numbers_like_java() {
    let parts = r#"option (n) = [0x1F, 017, 1e3, 2.12345, -inf];
        message M { int32 a = 1 [(confluent.field_meta).tags = "A", (confluent.field_meta) = { doc: "d", tags: ["A", "B"] }]; }"#;
    let merged = r#"option (n) = [31, 15, 1000, 2.123, -inf];
        message M { int32 a = 1 [(confluent.field_meta) = { doc: "d", tags: ["A", "B"] }]; }"#;
    assert_eq!(proto3(parts).normalized().unwrap().text(), proto3(merged).text());
}

/// The Base64 descriptor that `protoc` generates for Python's serializer from a proto3 schema with a map field
/// and an `optional` field that has a Confluent tag. The test that uses this constant has the schema's text.
const FROM_PROTOC: &str = "\
    CgdtLnByb3RvEgFwGhRjb25mbHVlbnQvbWV0YS5wcm90byJ1CgFNEh0KBWJ5X2lkGAEgAygLMg4ucC5NLkJ5SWRFbnRyeRIYCgFu\
    GAIgASgFQgiCRAUaA1BJSUgAiAEBGjEKCUJ5SWRFbnRyeRILCgNrZXkYASABKAkSEwoFdmFsdWUYAiABKAsyBC5wLk06AjgBQgQK\
    Al9uYgZwcm90bzM=";

#[test]
fn a_descriptor_stays_explicit_and_has_the_same_normal_form_as_its_text() {
    let source = proto3(
        r#"package p; import "confluent/meta.proto";
        message M { map<string, M> by_id = 1; optional int32 n = 2 [(confluent.field_meta).tags = "PII"]; }"#,
    );
    let explicit = proto3(
        r#"package p; import "confluent/meta.proto";
        message M {
            repeated .p.M.ByIdEntry by_id = 1; optional int32 n = 2 [(confluent.field_meta) = { tags: ["PII"] }];
            message ByIdEntry { option map_entry = true; string key = 1; .p.M value = 2; }
        }"#,
    );
    let descriptor = schema(FROM_PROTOC);
    assert_eq!(descriptor.text(), explicit.text());
    assert_eq!(schema(&descriptor.serialized().unwrap()).text(), descriptor.text());
    assert_eq!(descriptor.normalized().unwrap().text(), source.normalized().unwrap().text());
    assert_eq!(descriptor.check_backward(&source), []);
    assert_eq!(source.check_backward(&descriptor), []);
    assert_eq!(descriptor.warnings(&source), []);
}

#[test]
fn a_descriptor_imports_what_it_needs_and_nothing_that_is_missing() {
    let with_wrong_imports =
        proto3(r#"import "gogo.proto"; message M { google.type.Date day = 1 [(gogo.nullable) = false]; }"#);
    let loadable = proto3(r#"import "google/type/date.proto"; message M { google.type.Date day = 1; }"#);
    assert_eq!(schema(&with_wrong_imports.serialized().unwrap()).text(), loadable.text());
}

#[test]
fn a_reference_shadows_a_built_in_type() {
    let redeclared = "syntax = 'proto3'; package google.protobuf; message Timestamp { string text = 1; }";
    let text = "syntax = 'proto3'; message M { google.protobuf.Timestamp at = 1; }";
    let schema = parse(text, &[("google/protobuf/timestamp.proto", redeclared)]).unwrap();
    assert_eq!(schema.decode(b"\0\x0a\x03\x0a\x01x").unwrap(), r#"{"at":{"text":"x"}}"#);
}

#[test]
fn a_parse_error_reports_its_line_and_column() {
    for (body, expected) in [
        ("message M { int32 a = ; }", "column 23: expected the number of the field, but found `;`"),
        ("/* é */ message M { N a = 1; }", "column 21: the type `N` is not declared"),
        ("import 'n.proto'; message M { N a = 1; }", "no reference for its import \"n.proto\""),
        ("message M { int32 a = 1; bool b = 1; }", "column 26: `a` and `b` of `M` both have the number 1"),
        ("message M { int32 a = 1; bool a = 2; }", "column 26: `M` has two fields `a`"),
        ("message M { int32 a = 0; }", "must be from 1 to 536870911"),
        ("message M {} enum M { A = 0; }", "`M` is declared twice"),
        ("message M { required int32 a = 1; }", "column 13: proto3 has no required fields"),
        ("message M { map<float, M> a = 1; }", "as the key of the map, but found `float`"),
        ("message M { option map_entry = true; }", "must have the fields `key = 1` and `value = 2`"),
        ("message M { int32 a = 1;", "expected `}`, but found the end of the text"),
        ("message M { /* int32", "found a comment that never ends"),
        ("option a = 'b", "column 12: this string never ends"),
        ("edition = '2023';", "editions are not supported"),
    ] {
        let message = parse(&format!("syntax = \"proto3\";\n{body}"), &[]).unwrap_err().to_string();
        assert!(message.starts_with("line 2, ") && message.contains(expected), "{body}: {message}");
    }
    let in_reference =
        parse("message M {}", &[("n.proto", "message N { int32 a = 1; }")]).unwrap_err().to_string();
    assert!(
        in_reference.starts_with("in the reference `n.proto`: line 1, column 13: in proto2"),
        "{in_reference}"
    );
}

#[test]
fn an_empty_text_is_never_stored() {
    for text in ["", " \n", "// only a comment", ";"] {
        assert_eq!(parse(text, &[]).unwrap_err().message, "the schema is empty");
    }
    assert_eq!(schema("syntax = 'proto2';").normalized().unwrap_err().message, "the schema is empty");
}

#[test]
fn only_the_normal_form_sorts_the_default_among_the_options() {
    let sent = schema("message M { optional int32 a = 1 [default = 1, deprecated = true]; }");
    assert!(sent.text().contains("deprecated = true,\n    default = 1\n"));
    assert!(sent.normalized().unwrap().text().contains("default = 1,\n    deprecated = true\n"));
}

fn descriptor_of_nested_messages(name: &str, depth: usize) -> String {
    let mut outer = ProtoWireWriter::default();
    for level in (0..=depth).rev() {
        let inner = std::mem::take(&mut outer);
        outer.write_text(1, name);
        if level < depth {
            outer.write_message(if level == 0 { 4 } else { 3 }, &inner);
        }
    }
    STANDARD.encode(outer.0)
}

#[test]
fn a_name_in_a_descriptor_cannot_inject_text() {
    let error = parse(&descriptor_of_nested_messages("A {} message B", 1), &[]).unwrap_err();
    assert!(error.message.contains("invalid name"), "{error}");
}

#[test]
fn nesting_has_a_limit() {
    let nested = |depth: usize| {
        let option = format!("option (a) = {}1{};", "{a:".repeat(depth), "}".repeat(depth));
        [
            format!("{}{}", "message M {".repeat(depth), "}".repeat(depth)),
            format!("{}{option}{}", "message M {".repeat(NESTING_MAX), "}".repeat(NESTING_MAX)),
            format!("option (a){} = 1; message M {{}}", ".a".repeat(depth)),
            descriptor_of_nested_messages("M", depth),
        ]
    };
    for text in nested(NESTING_MAX) {
        let deepest = schema(&text);
        assert_eq!(schema(&deepest.serialized().unwrap()).check_backward(&deepest.normalized().unwrap()), []);
    }
    for text in nested(NESTING_MAX + 1).iter().chain(&nested(5_000)) {
        assert!(parse(text, &[]).unwrap_err().message.contains("nested more than 64 deep"));
    }
}

#[test]
fn a_small_schema_cannot_become_a_huge_one() {
    let indented = format!("option (a) = {}{}{};", "[".repeat(60), "1,".repeat(40_000), "]".repeat(60));
    assert!(parse(&indented, &[]).unwrap_err().message.contains("the stored text would have more than"));
    let fields: String = (1..5_000).map(|number| format!("M f{number} = {number};")).collect();
    let long_names = proto3(&format!("package {}; message M {{ {fields} }}", "p".repeat(1_000)));
    assert!(long_names.normalized().unwrap_err().message.contains("the stored text would have more than"));
}

#[test]
fn a_line_comment_ends_at_any_line_terminator() {
    let stored = schema(ALL_DECLARATIONS);
    for line_end in ["\r\n", "\r"] {
        assert_eq!(schema(&ALL_DECLARATIONS.replace('\n', line_end)).text(), stored.text());
    }
}

//! Tests of decoding Protobuf records to JSON, and of encoding JSON as records.

use super::{parse, proto3, schema};
use crate::Schema;
use crate::protobuf::RECORD_DEPTH_MAX;
use crate::protobuf::wire::ProtoWireWriter;

pub(super) const ALL_TYPES: &str = "
    message M {
        int32 i = 1; sint64 s = 2; fixed32 f = 3; double d = 4; float r = 5; bool b = 6; string short_text = 7;
        bytes raw = 8; E e = 9; repeated uint32 list = 10; map<int32, M> by_id = 11; M next = 12;
        oneof pick { string left = 13; M right = 14; } optional uint64 count = 15;
        google.protobuf.Timestamp at = 16; google.protobuf.Duration took = 17; google.protobuf.Any any = 18;
        google.protobuf.Struct doc = 19; google.protobuf.Int64Value boxed = 20; google.protobuf.FieldMask mask = 21;
        enum E { ZERO = 0; ONE = 1; }
    }";

/// Sample records of the `ALL_TYPES` schema. Each is a pair of the JSON and the hex bytes after the message
/// index, as Python's `protobuf` package encodes them.
pub(super) const SAMPLES: [(&str, &str); 12] = [
    (
        r#"{"i":-1,"s":"-9223372036854775808","f":4294967295}"#,
        "08ffffffffffffffffff0110ffffffffffffffffff011dffffffff",
    ),
    (r#"{"d":-0.0,"r":0.1,"b":true}"#, "2100000000000000802dcdcccc3d3001"),
    (r#"{"d":1e300,"r":"-Infinity"}"#, "219c7500883ce4377e2d000080ff"),
    (r#"{"short_text":"é\n","raw":"+/8=","e":"ONE"}"#, "3a03c3a90a4202fbff4801"),
    (r#"{"e":7,"list":[0,300]}"#, "4807520300ac02"),
    (r#"{"by_id":{"-1":{"i":1}},"next":{}}"#, "5a0f08ffffffffffffffffff01120208016200"),
    (r#"{"left":"","count":"0"}"#, "6a007800"),
    (
        r#"{"at":"9999-12-31T23:59:59.120Z","took":"-0.000001s"}"#,
        "82010c08ff82d1ffaf0710809c9c398a010b1098f8ffffffffffffff01",
    ),
    (r#"{"any":{"@type":"x/M","i":1}}"#, "9201090a03782f4d12020801"),
    (
        r#"{"any":{"@type":"x/google.protobuf.Duration","value":"1s"}}"#,
        "9201200a1a782f676f6f676c652e70726f746f6275662e4475726174696f6e12020801",
    ),
    (
        r#"{"doc":{"a":[null,1.5,"x",true,{}]}}"#,
        "9a01250a230a0161121e321c0a0208000a0911000000000000f83f0a031a01780a0220010a022a00",
    ),
    (r#"{"boxed":"0","mask":"shortText,next.i"}"#, "a20100aa01140a0a73686f72745f746578740a066e6578742e69"),
];

/// Builds a record's payload from the index of the file's first message and the message bytes in `hex`.
pub(super) fn payload(hex: &str) -> Vec<u8> {
    let hex = format!("00{}", hex.replace(' ', ""));
    (0..hex.len())
        .step_by(2)
        .map(|offset| u8::from_str_radix(&hex[offset..offset + 2], 16).unwrap())
        .collect()
}

fn assert_round_trip(schema: &Schema, json: &str, hex: &str) {
    assert_eq!(schema.decode(&payload(hex)).unwrap(), json);
    assert_eq!(schema.encode(json, None).unwrap(), payload(hex), "{json}");
}

#[test]
fn records_follow_protobufs_json_mapping() {
    let schema = proto3(ALL_TYPES);
    for (json, hex) in SAMPLES {
        assert_round_trip(&schema, json, hex);
    }
}

#[test]
fn content_that_the_json_mapping_would_drop_survives_a_round_trip() {
    let schema = proto3(ALL_TYPES);
    for (json, hex) in [
        (
            r##"{"i":1,"#30":[{"varint":"5"},{"text":"x"},{"bytes":"AA=="}]}"##,
            "0801 f00105 f2010178 f2010100",
        ),
        (r##"{"#1":[{"fixed32":"2"},{"group":"CAE="}]}"##, "0d02000000 0b08010c"),
        (r##"{"by_id":[{"key":1,"#3":[{"varint":"1"}]}]}"##, "5a04 0801 1801"),
        (r#"{"any":{"@type":"x/N","@value":"CAE="}}"#, "920109 0a03782f4e 12020801"),
        (r#"{"at":{"nanos":-1}}"#, "82010b 10ffffffffffffffffff01"),
    ] {
        assert_round_trip(&schema, json, hex);
    }
}

#[test]
fn repeated_occurrences_of_a_field_are_merged_as_in_protobuf() {
    let schema = proto3(ALL_TYPES);
    for (hex, json) in [
        ("3001 0801 0802", r#"{"i":2,"b":true}"#),
        ("5001 52020203 5004", r#"{"list":[1,2,3,4]}"#),
        ("62020801 62023001", r#"{"next":{"i":1,"b":true}}"#),
        ("72020801 6a00 72023001", r#"{"right":{"b":true}}"#),
        ("5a06080112020801 5a00 5a020801", r#"{"by_id":{"1":{},"0":{}}}"#),
    ] {
        assert_eq!(schema.decode(&payload(hex)).unwrap(), json);
    }
}

#[test]
fn proto2_has_groups_extensions_and_required_fields() {
    let schema = schema(
        "package p; extend M { optional bool more = 9; }
         message M { required int32 a = 1; repeated int32 b = 2; repeated group G = 3 { optional bool c = 4; } }",
    );
    assert_round_trip(
        &schema,
        r#"{"a":0,"b":[1,2],"g":[{"c":true}],"[p.more]":true}"#,
        "0800 10011002 1b20011c 4801",
    );
    assert_eq!(
        schema.encode("{}", None).unwrap_err().to_string(),
        "field `a`: it is required, but has no value"
    );
}

#[test]
fn encoding_accepts_alternative_json_forms() {
    let schema = proto3(ALL_TYPES);
    let typed = r#"{"at":"1970-01-01T02:00:01+02:00","shortText":"x","i":"1e2","s":3,"raw":"-_8","e":1,"next":null,"b":false}"#;
    let expected = r#"{"i":100,"s":"3","short_text":"x","raw":"+/8=","e":"ONE","at":"1970-01-01T00:00:01Z"}"#;
    assert_eq!(schema.decode(&schema.encode(typed, None).unwrap()).unwrap(), expected);
}

#[test]
fn an_error_names_the_field() {
    let schema = proto3(ALL_TYPES);
    for (json, expected) in [
        (
            r#"{"next":{"list":[1,-1]}}"#,
            "field `next.list[1]`: expected an integer from 0 to 4294967295, but found -1",
        ),
        (
            r#"{"by_id":{"7":{"e":"TWO"}}}"#,
            "field `by_id.7.e`: expected a value of M.E (ZERO, ONE), but found \"TWO\"",
        ),
        (r#"{"i":1.5}"#, "field `i`: expected an integer"),
        (r#"{"r":1e39}"#, "field `r`: expected a number that fits a float"),
        (r#"{"typo":1}"#, "field `typo`: M has no such field; it has i, s, "),
        (r#"{"left":"","right":{}}"#, "field `right`: `left` is set too"),
        (r#"{"short_text":"","shortText":""}"#, "field `short_text`: it is given under both"),
        (r#"{"at":"2024-05-17T09:30:00"}"#, "field `at`: expected a time such as"),
        (r#"{"any":{"@type":"x/N"}}"#, "field `any.@type`: the schema has no message"),
        ("[]", "expected an object with the fields of M"),
    ] {
        let error = schema.encode(json, None).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
    for (hex, expected) in [
        ("6203 3a01ff", "field `next.short_text`: the string is not UTF-8"),
        ("3a05 78", "the bytes end in the middle of a value"),
        ("0b 14", "a group ends that has not begun"),
        ("00", "a field has a number or a wire type that Protobuf does not allow"),
    ] {
        assert_eq!(schema.decode(&payload(hex)).unwrap_err().to_string(), expected);
    }
}

#[test]
fn message_indexes_select_the_message_type() {
    let schema = proto3(
        "package p; message A { bool a = 1; } message B { bool b = 1; message C {} message D { bool d = 1; } }",
    );
    for (name, json, bytes) in [
        ("A", r#"{"a":true}"#, &b"\0\x08\x01"[..]),
        ("p.B", r#"{"b":true}"#, b"\x02\x02\x08\x01"),
        ("B.D", r#"{"d":true}"#, b"\x04\x02\x02\x08\x01"),
        ("D", r#"{"d":true}"#, b"\x04\x02\x02\x08\x01"),
    ] {
        assert_eq!(schema.encode(json, Some(name)).unwrap(), bytes);
        assert_eq!(schema.decode(bytes).unwrap(), json);
    }
    assert_eq!(schema.decode(b"\x02\0\x08\x01").unwrap(), r#"{"a":true}"#);
    assert!(
        schema.decode(b"\x04\x02\x04").unwrap_err().message.ends_with("index 2, which p.B does not have")
    );
    assert!(schema.decode(b"").unwrap_err().message.contains("message indexes"));
    assert!(schema.encode("{}", Some("E")).unwrap_err().message.ends_with("use one of A, B, B.C, B.D"));
    let wrapper = parse("import public 'i';", &[("i", schema.text())]).unwrap();
    assert_eq!(wrapper.decode(b"\x02\x02\x08\x01").unwrap(), r#"{"b":true}"#);
    let importer = parse("import 'i';", &[("i", schema.text())]).unwrap();
    assert!(importer.decode(b"\x02\x02\x08\x01").is_err(), "only a public import re-exports its messages");
}

/// Builds a payload that is nested `depth` levels deep, by calling `wrap` to embed each message in an outer
/// one.
fn nested(depth: usize, wrap: fn(&mut ProtoWireWriter, &ProtoWireWriter)) -> Vec<u8> {
    let mut message = ProtoWireWriter::default();
    for _ in 0..depth {
        let inner = std::mem::take(&mut message);
        wrap(&mut message, &inner);
    }
    [&[0], &message.0[..]].concat()
}

#[test]
fn deeply_nested_records_are_rejected_without_a_crash() {
    let schema = proto3(ALL_TYPES);
    let in_field = |outer: &mut ProtoWireWriter, inner: &ProtoWireWriter| outer.write_message(12, inner);
    let in_any = |outer: &mut ProtoWireWriter, inner: &ProtoWireWriter| {
        let mut any = ProtoWireWriter::default();
        any.write_text(1, "x/M");
        if !inner.0.is_empty() {
            any.write_message(2, inner);
        }
        outer.write_message(18, &any);
    };
    let in_map = |outer: &mut ProtoWireWriter, inner: &ProtoWireWriter| {
        let mut entry = ProtoWireWriter::default();
        entry.write_integer(1, 1);
        entry.write_message(2, inner);
        outer.write_message(11, &entry);
    };
    for wrap in [in_field, in_any, in_map] {
        let deepest = nested(RECORD_DEPTH_MAX - 1, wrap);
        assert_eq!(schema.encode(&schema.decode(&deepest).unwrap(), None).unwrap(), deepest);
        assert!(schema.decode(&nested(2_000, wrap)).unwrap_err().message.contains("nested more than"));
    }
    let groups = |depth| payload(&format!("{}{}", "63".repeat(depth), "64".repeat(depth)));
    assert!(schema.decode(&groups(8)).is_ok());
    assert_eq!(schema.decode(&groups(9)).unwrap_err().message, "groups are nested more than 8 deep");
    let lists = format!(r#"{{"doc":{{"a":{}{}}}}}"#, "[".repeat(400), "]".repeat(400));
    assert!(schema.encode(&lists, None).unwrap_err().message.contains("nested more than"));
}

/// Checks that the edition features of a descriptor still determine the encoding of records after the registry
/// has stored the schema as text.
///
/// Python's `protobuf` package generated the descriptor and the record bytes. The file sets implicit presence.
/// Field `b` has explicit presence, `d` is expanded (not packed), and `e` is delimited.
#[test]
fn the_features_of_an_edition_survive_in_the_stored_text() {
    let sent = schema(
        "CgFlIlMKAU0SCQoBYRgBIAEoBRIQCgFiGAIgASgFQgWqAQIIARIJCgFjGAMgAygFEhAKAWQYBCADKAVC\
         BaoBAhgCEhQKAWUYBSABKAsyAi5NQgWqAQIoAkIFkgMCCAJiCGVkaXRpb25zcOgH",
    );
    let expected_prefix =
        "\noption features = {\n  field_presence: IMPLICIT\n};\n\nmessage M {\n  optional int32 a = 1;";
    assert!(sent.text().starts_with(expected_prefix), "{}", sent.text());
    let stored = schema(sent.text());
    assert_round_trip(&stored, r#"{"b":0,"c":[1,2],"d":[1,2],"e":{"a":1}}"#, "10001a020102200120022b08012c");
    assert_eq!(stored.encode(r#"{"a":0}"#, None).unwrap(), payload(""));
}

#[test]
fn a_group_in_an_extension_is_omitted_from_the_text_and_preserved_in_records() {
    let with_extension =
        |group: &str| schema(&format!("message M {{ extensions 1; }} extend M {{ {group} }}"));
    let extended = with_extension("optional group G = 1 { optional int32 a = 1; }");
    assert_eq!(extended.text(), with_extension("").text());
    assert_round_trip(&extended, r##"{"#1":[{"group":"CAE="}]}"##, "0b08010c");
}

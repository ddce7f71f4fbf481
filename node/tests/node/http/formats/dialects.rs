//! The standard JSON encodings of Avro and Protobuf, which clients of Confluent's REST Proxy use.

use highwater_schema::{Schema, SchemaType};

const DECIMAL: &str = r#"{"type":"bytes","logicalType":"decimal","precision":20,"scale":2}"#;

fn record_of(field_type: &str) -> Schema {
    let text = format!(r#"{{"type":"record","name":"R","fields":[{{"name":"f","type":{field_type}}}]}}"#);
    Schema::parse(SchemaType::Avro, &text, &[]).unwrap()
}

#[test]
fn avro_decodes_to_standard_json_and_also_accepts_plain_json() {
    let lookalike = r#"[{"type":"record","name":"A","fields":[{"name":"int","type":"int"}]},"int"]"#;
    let cases: [(&str, &str, &str, &[u8]); 7] = [
        (r#"["null","string"]"#, r#"{"string":"a"}"#, r#""a""#, b"\x02\x02a"),
        (r#"["null","string"]"#, "null", "null", b"\0"),
        (r#"["null",{"type":"enum","name":"x.E","symbols":["A"]}]"#, r#"{"x.E":"A"}"#, r#""A""#, b"\x02\0"),
        (r#"{"type":"int","logicalType":"date"}"#, "2", r#""1970-01-03""#, b"\x04"),
        (DECIMAL, r#""\u0004\u00CE""#, "12.30", b"\x04\x04\xce"),
        (DECIMAL, r#""1""#, "0.49", b"\x021"),
        (lookalike, r#"{"int":1}"#, "1", b"\x02\x02"),
    ];
    for (field_type, standard, plain, bytes) in cases {
        let schema = record_of(field_type);
        let [standard, plain] = [standard, plain].map(|value| format!(r#"{{"f":{value}}}"#));
        assert_eq!(schema.encode_standard(&standard).unwrap(), bytes, "{standard}");
        assert_eq!(schema.encode_standard(&plain).unwrap(), bytes, "{plain}");
        assert_eq!(schema.decode_standard(bytes).unwrap(), standard);
    }
}

#[test]
fn a_quoted_decimal_is_not_interpreted_as_bytes() {
    for text in [
        "12.30",
        "-12,5",
        "100",
        "1,000.00",
        "5E-2",
        "0E-8",
        ".50",
        "+1.5",
        " 1.5",
        "NaN",
        "",
        "above the precision",
    ] {
        let refusal =
            record_of(DECIMAL).encode_standard(&format!(r#"{{"f":"{text}"}}"#)).unwrap_err().to_string();
        assert!(refusal.contains("without quotes"), "{refusal}");
    }
    let whole = record_of(r#"{"type":"bytes","logicalType":"decimal","precision":9}"#);
    let as_in_a_stream = whole.decode(b"\x02\x07").unwrap();
    assert!(whole.encode_standard(&as_in_a_stream).is_err(), "{as_in_a_stream}");
}

#[test]
fn lossless_json_quotes_longs_and_keeps_the_branch_of_a_union() {
    let cases: [(&str, &str, &[u8]); 6] = [
        (r#""long""#, r#""7""#, b"\x0e"),
        (r#"["null","long"]"#, r#""7""#, b"\x02\x0e"),
        (r#"["long","string"]"#, r#"{"long":"7"}"#, b"\0\x0e"),
        (r#"["long","string"]"#, r#""7""#, b"\x02\x027"),
        (r#"["long","bytes"]"#, r#""7""#, b"\x02\x027"),
        (DECIMAL, r#""12.30""#, b"\x04\x04\xce"),
    ];
    for (field_type, value, bytes) in cases {
        let json = format!(r#"{{"f":{value}}}"#);
        assert_eq!(record_of(field_type).decode_lossless(bytes).unwrap(), json);
        assert_eq!(record_of(field_type).encode_lossless(&json).unwrap(), bytes, "{json}");
    }
    let time = record_of(r#"{"type":"long","logicalType":"timestamp-nanos"}"#);
    assert!(time.encode_lossless(r#"{"f":"20240531"}"#).is_err());
    assert!(time.encode_standard(r#"{"f":"1795375800123456789"}"#).is_ok());
}

#[test]
fn standard_json_validates_uuids() {
    let text = record_of(r#"["null",{"type":"string","logicalType":"uuid"}]"#);
    assert!(text.encode_standard(r#"{"f":{"string":"123e4567-e89b-12d3-a456-426614174000"}}"#).is_ok());
    for invalid in [r#"{"f":""}"#, r#"{"f":{"string":"undefined"}}"#] {
        assert!(text.encode_standard(invalid).unwrap_err().to_string().contains("UUID"), "{invalid}");
    }
    let fixed = record_of(r#"{"type":"fixed","name":"U","size":16,"logicalType":"uuid"}"#);
    assert_eq!(fixed.encode_standard(r#"{"f":"sixteen raw byte"}"#).unwrap(), b"sixteen raw byte");
}

#[test]
fn a_timestamp_with_excess_precision_is_rejected() {
    let schema = record_of(r#"{"type":"long","logicalType":"timestamp-millis"}"#);
    let refusal = schema.encode_standard(r#"{"f":"2024-05-31T10:00:00.1239Z"}"#).unwrap_err().to_string();
    assert!(refusal.contains("at most 3 digits"), "{refusal}");
}

#[test]
fn protobuf_uses_json_names_and_includes_default_values() {
    let text = r#"syntax = "proto3"; package p;
        message M { int64 rider_id = 1; double lat = 2; repeated M stops = 3; map<string, int32> tags = 4; optional bool late = 5; M next = 6; }"#;
    let schema = Schema::parse(SchemaType::Protobuf, text, &[]).unwrap();
    let standard = r#"{"riderId":"7","lat":0.0,"stops":[],"tags":{}}"#;
    assert_eq!(schema.decode_standard(b"\0\x08\x07").unwrap(), standard);
    assert_eq!(schema.encode_standard(standard).unwrap(), b"\0\x08\x07");
    assert_eq!(schema.record_name().unwrap(), "p.M");
}

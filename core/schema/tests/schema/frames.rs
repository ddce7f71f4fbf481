//! Tests of the framing that identifies a record's schema, and of schema GUIDs.

use highwater_schema::frame::{self, SchemaId};
use highwater_schema::{GuidReference, format_guid, guid, json, parse_guid};

#[test]
fn schema_id_is_read_from_payload_prefix_or_header() {
    assert_eq!(frame::join(SchemaId::Id(258), b"x"), b"\0\0\0\x01\x02x");
    assert_eq!(frame::split_record(None, b"\0\0\0\x01\x02x"), Some((SchemaId::Id(258), b"x"[..].into())));

    let header_with_indexes = frame::join(SchemaId::Guid([7; 16]), b"\x02\x04");
    let expected = (SchemaId::Guid([7; 16]), b"\x02\x04x"[..].into());
    assert_eq!(frame::split_record(Some(&header_with_indexes), b"x"), Some(expected));

    for unframed in [&b""[..], b"\0\0\0\0", b"{\"a\": 1}", b"\x01short", b"\0\xff\0\0\0"] {
        assert_eq!(frame::split(unframed), None);
    }
}

#[test]
fn the_guid_of_a_bare_text_is_its_md5() {
    // The expected digest is a test vector from RFC 1321.
    let digest = guid("abc", &[], None, Some(&json::parse("null").unwrap()));
    assert_eq!(format_guid(&digest), "90015098-3cd2-4fb0-d696-3f7d28e17f72");
    assert_eq!(parse_guid("90015098-3CD2-4fb0-d696-3f7d28e17f72"), Some(digest));
    assert_eq!(parse_guid("+0015098-3cd2-4fb0-d696-3f7d28e17f72"), None);
}

#[test]
fn the_guid_covers_references_metadata_and_rules() {
    let reference = GuidReference { name: "n", subject: "s", version: 2 };
    let metadata =
        json::parse(r#"{"sensitive":["p"],"properties":{"z":"1","o":2},"tags":{"f":["b","a"]}}"#).unwrap();
    let rules = r#"{"domainRules":[{"disabled":true,"expr":"e","name":"r","type":"CEL","kind":"CONDITION","mode":"WRITE"}]}"#;
    let hash_input = "text ns\0\0\0\x02\x01fabo2z1p\x01rCONDITIONWRITECELe\x01";
    let combined_guid = guid("text ", &[reference], Some(&metadata), Some(&json::parse(rules).unwrap()));
    assert_eq!(combined_guid, guid(hash_input, &[], None, None));
}

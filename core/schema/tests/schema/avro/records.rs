//! Tests the conversion of Avro records to JSON and back. The expected bytes are derived from the Avro
//! specification.

use super::{parse, quoted, record, record_with_field};

const DECIMAL: &str = "{'type':'bytes','logicalType':'decimal','precision':6,'scale':2}";
const EVENTS: &str = "[{'type':'record','name':'n.Paid','fields':[{'name':'id','type':'int'}]},
                      {'type':'record','name':'n.Cancelled','fields':[{'name':'id','type':'int'}]},
                      {'type':'record','name':'n.Noted','fields':[{'name':'note','type':'string'}]}]";

fn logical(base: &str, name: &str) -> String {
    format!("{{'type':'{base}','logicalType':'{name}'}}")
}

#[track_caller]
fn assert_round_trip(schema: &str, bytes: &[u8], json: &str) {
    assert_eq!(parse(schema).decode(bytes), Ok(quoted(json)));
    assert_encodes(schema, json, bytes);
}

#[track_caller]
fn assert_encodes(schema: &str, json: &str, bytes: &[u8]) {
    assert_eq!(parse(schema).encode(&quoted(json), None).as_deref(), Ok(bytes));
}

#[test]
fn plain_types_round_trip() {
    assert_round_trip("'long'", b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", "-9223372036854775808");
    assert_round_trip("'float'", &0.1f32.to_le_bytes(), "0.1");
    assert_round_trip("'double'", &f64::NEG_INFINITY.to_le_bytes(), "'-Infinity'");
    assert_round_trip("'bytes'", b"a\"\0\xff", r"'a\'\u0000\u00FF'");
    assert_round_trip("{'type':'map','values':'boolean'}", b"\x02\x04\xc3\xa9\x01\0", "{'é':true}");
    let array_with_block_sizes =
        parse("{'type':'array','items':'int'}").decode(b"\x03\x04\x02\x04\x02\x06\0");
    assert_eq!(array_with_block_sizes.unwrap(), "[1,2,3]");
}

#[test]
fn logical_types_round_trip() {
    assert_round_trip(DECIMAL, b"\x04\xce", "'12.30'");
    assert_round_trip(DECIMAL, b"\x80", "'-1.28'");
    assert_round_trip(DECIMAL, b"\x00\x80", "'1.28'");
    assert_round_trip(DECIMAL, b"\x00", "'0.00'");
    assert_round_trip(
        "{'type':'fixed','name':'F','size':3,'logicalType':'decimal','precision':4}",
        b"\xff\xff\xfe",
        "'-2'",
    );
    assert_round_trip(&logical("bytes", "big-decimal"), b"\x02\x0f\x02", "'1.5'");
    assert_round_trip(&logical("int", "date"), b"\x01", "'1969-12-31'");
    assert_round_trip(&logical("int", "date"), b"\xc0\x82\xe6\x02", "'9999-12-31'");
    assert_round_trip(&logical("int", "time-millis"), b"\x02", "'00:00:00.001'");
    assert_round_trip(&logical("int", "time-millis"), b"\x01", "-1");
    assert_round_trip(&logical("long", "timestamp-micros"), b"\x01", "'1969-12-31T23:59:59.999999Z'");
    assert_round_trip(&logical("long", "local-timestamp-nanos"), b"\x02", "'1970-01-01T00:00:00.000000001'");
    let uuid = "'abababab-abab-abab-abab-abababababab'";
    assert_round_trip("{'type':'fixed','name':'F','size':16,'logicalType':'uuid'}", &[0xab; 16], uuid);
    let duration = "{'type':'fixed','name':'F','size':12,'logicalType':'duration'}";
    assert_round_trip(duration, b"\x01\0\0\0\x02\0\0\0\xe9\x03\0\0", "'P1M2DT1.001S'");
}

#[test]
fn a_union_names_its_branch_only_if_the_value_is_ambiguous() {
    assert_round_trip("['null','float','int']", b"\x04\x0a", "5");
    assert_round_trip(
        "['float','double']",
        &[&[2], &0.123456789012f64.to_le_bytes()[..]].concat(),
        "0.123456789012",
    );
    assert_round_trip(EVENTS, b"\x02\x02", "{'n.Cancelled':{'id':1}}");
    assert_round_trip(EVENTS, b"\x04\x02x", "{'note':'x'}");
    assert_round_trip(&format!("[{DECIMAL},'float']"), &[&[2], &1.5f32.to_le_bytes()[..]].concat(), "1.5");
    assert_round_trip("['int','long']", b"\x02\x0a", "{'long':5}");
    assert_round_trip("['int','long']", b"\0\x0a", "5");
    assert_round_trip("['null','bytes']", b"\x02\x02x", "'x'");
    assert_round_trip("['string','bytes']", b"\x02\x02x", "{'bytes':'x'}");
    let times = format!("[{},{}]", logical("long", "local-timestamp-millis"), logical("int", "date"));
    assert_round_trip(&times, b"\x02\x02", "{'int':'1970-01-02'}");
    let int_or_map = "['int',{'type':'map','values':'int'}]";
    assert_round_trip(int_or_map, b"\x02\x02\x02k\x02\0", "{'k':1}");
    assert_round_trip(int_or_map, b"\x02\x02\x06int\x02\0", "{'map':{'int':1}}");
}

#[test]
fn every_union_of_three_branches_round_trips() {
    let date = logical("int", "date");
    let time = logical("long", "time-micros");
    // Each row: the name that identifies the type within a union, its schema, and encoded values whose JSON
    // resembles that of other types.
    let types: [(&str, &str, &[&[u8]]); 15] = [
        ("int", "'int'", &[b"\x01"]),
        ("int", &date, &[b"\0"]),
        ("long", "'long'", &[b"\x01"]),
        ("long", &time, &[b"\x01", b"\0"]),
        ("float", "'float'", &[&1.5f32.to_le_bytes(), &f32::NAN.to_le_bytes()]),
        ("double", "'double'", &[&1.5f64.to_le_bytes(), &f64::NAN.to_le_bytes()]),
        ("string", "'string'", &[b"\x06NaN", b"\x141970-01-01", b"\x080.01"]),
        ("bytes", "'bytes'", &[b"\x06NaN"]),
        ("bytes", DECIMAL, &[b"\x02\x01"]),
        ("E", "{'type':'enum','name':'E','symbols':['NaN']}", &[b"\0"]),
        ("F", "{'type':'enum','name':'F','symbols':['NaN']}", &[b"\0"]),
        ("G", "{'type':'fixed','name':'G','size':3}", &[b"NaN"]),
        ("R", "{'type':'record','name':'R','fields':[{'name':'long','type':'int'}]}", &[b"\x01"]),
        (
            "S",
            "{'type':'record','name':'S','fields':[{'name':'map','type':{'type':'map','values':'int'}}]}",
            &[b"\0"],
        ),
        ("map", "{'type':'map','values':'int'}", &[b"\0", b"\x02\x08long\x01\0", b"\x02\x0a.long\x01\0"]),
    ];
    for a in &types {
        for b in types.iter().filter(|b| b.0 != a.0) {
            for c in types.iter().filter(|c| c.0 != a.0 && c.0 != b.0) {
                let schema = parse(&format!("[{},{},{}]", a.1, b.1, c.1));
                for value in b.2 {
                    let bytes = [&[2], *value].concat();
                    let json = schema.decode(&bytes).unwrap();
                    assert_eq!(schema.encode(&json, None), Ok(bytes), "{json} of {}", schema.text());
                }
            }
        }
    }
}

#[test]
fn encode_accepts_handwritten_json() {
    assert_encodes("['null','int','long']", "{'long': 1}", b"\x04\x02");
    assert_encodes("['int','long']", "4294967296", b"\x02\x80\x80\x80\x80\x20");
    assert_encodes(EVENTS, "{'Cancelled': {'id': 1}}", b"\x02\x02");
    assert_eq!(parse(EVENTS).encode("{\"id\": 1}", Some("Cancelled")).unwrap(), b"\x02\x02");
    assert_encodes("'int'", "5.0", b"\x0a");
    assert_encodes(DECIMAL, "12.3", b"\x04\xce");
    assert_encodes(&logical("long", "timestamp-millis"), "'1970-01-01 02:00:00.001+02:00'", b"\x02");
    assert_encodes(&logical("long", "timestamp-millis"), "1", b"\x02");
    let optional =
        format!("{{'name':'a','type':['int','null']}},{{'name':'b','type':{DECIMAL},'default':'1'}}");
    assert_encodes(&record(&optional), "{}", b"\x02\x021");
}

#[test]
fn an_encode_error_names_the_field() {
    let list = record_with_field(&format!("{{'type':'array','items':['null',{DECIMAL}]}}"));
    let decimal = "field `a[0]`: expected a decimal with at most 4 digits before the point and 2 after it";
    for (schema, json, error) in [
        (&list, "{'a':[1.234]}", decimal),
        (&list, "{'a':[12345]}", decimal),
        (&list, "{'a':['12,50']}", decimal),
        (&list, "{'a':['£12.50']}", decimal),
        (&list, "{'a':['']}", decimal),
        (&list, "{'a':[null,true]}", "field `a[1]`: expected one of [null, bytes], but found true"),
        (&list, "{}", "field `a`: it is missing, and it has no default"),
        (&list, "{'A':[]}", "field `A`: the schema has no such field; it has `a`"),
        (&list, "{a}", "the value is not JSON: line 1, column 2"),
        (
            &record_with_field("'int'"),
            "{'a':2147483648}",
            "field `a`: expected a whole number of 32 bits, but found 2147483648",
        ),
        (
            &logical("long", "timestamp-millis"),
            "'2024-05-31T13:45:00'",
            "expected a timestamp-millis with its offset",
        ),
        (&logical("long", "timestamp-millis"), "'2024-05-31T13:45:00.0001Z'", "expected a timestamp-millis"),
        (&logical("int", "date"), "'2024-05-31T13:45:00'", "expected a date"),
        (&logical("string", "uuid"), "'7'", "expected a UUID"),
    ] {
        let message = parse(schema).encode(&quoted(json), None).expect_err(json).to_string();
        assert!(message.starts_with(error), "{message}");
    }
}

#[test]
fn a_decode_error_names_the_field() {
    let schema = parse(&record_with_field("{'type':'map','values':['boolean','string']}"));
    for (bytes, error) in [
        (&b"\x02\x02k\x02\x08ab"[..], "field `a['k']`: the record ends too early"),
        (b"\x02\x02k\x04", "field `a['k']`: the union has no branch number 2"),
        (b"\x02\x02k\0\x07", "field `a['k']`: the byte 7 is not a boolean"),
        (b"\x02\x02\xff", "field `a`: the string is not UTF-8"),
        (b"\0\0", "the value takes only 1 of the 2 bytes"),
    ] {
        assert_eq!(schema.decode(bytes).unwrap_err().to_string(), quoted(error));
    }
}

#[test]
fn bytes_have_a_length_prefix_except_at_the_top_level() {
    assert_round_trip("'bytes'", b"\x04ab", r"'\u0004ab'");
    assert_round_trip("'bytes'", b"", "''");
    assert_round_trip(&record_with_field("'bytes'"), b"\x04ab", "{'a':'ab'}");
}

//! The properties that must hold for any input to the schema crate. The fuzz targets in `fuzz/` also compile
//! this file.

use highwater_schema::{Kind, Schema, frame, json};

/// Runs the checks of the fuzz target `target`, and returns whether the input was valid enough to reach all of
/// them.
///
/// The input of a `*_schema` target is two schemas, and that of a `*_record` target is a schema and a record.
/// The first zero byte separates the two parts.
pub(crate) fn run(target: &str, input: &[u8]) -> bool {
    let mut parts = input.splitn(2, |&byte| byte == 0);
    let first = parts.next().unwrap_or_default();
    let second = parts.next().unwrap_or_default();
    let reached = match target {
        "json" => json_text(input),
        "frame" => framed(input),
        "avro_schema" => schemas(Kind::Avro, first, second),
        "avro_record" => record(Kind::Avro, first, second),
        "protobuf_schema" => schemas(Kind::Protobuf, first, second),
        "protobuf_record" => record(Kind::Protobuf, first, second),
        "json_schema" => schemas(Kind::Json, first, second),
        "json_record" => record(Kind::Json, first, second),
        _ => panic!("there is no target {target}"),
    };
    reached.is_some()
}

fn json_text(input: &[u8]) -> Option<()> {
    let syntax = json::Syntax { comments: true, trailing_text: false };
    let mut parsed = json::parse_with(str::from_utf8(input).ok()?, syntax).ok()?;
    assert_eq!(json::parse(&parsed.to_string()).as_ref(), Ok(&parsed));
    assert_eq!(json::parse(&parsed.pretty()).as_ref(), Ok(&parsed));
    parsed.replace_numbers(&json::Number::as_jackson_prints);
    assert_eq!(json::parse(&parsed.to_string()), Ok(parsed));
    Some(())
}

fn framed(input: &[u8]) -> Option<()> {
    let (id, payload) = frame::split(input)?;
    assert_eq!(frame::join(id, payload), input);
    assert_eq!(frame::split_record(Some(input), b""), Some((id, payload.into())));
    Some(())
}

fn parse(kind: Kind, text: &[u8]) -> Option<Schema> {
    Schema::parse(kind, str::from_utf8(text).ok()?, &[]).ok()
}

fn schemas(kind: Kind, first: &[u8], second: &[u8]) -> Option<()> {
    let new = parse(kind, first)?;
    assert_can_be_stored(&new);
    if let Ok(normal) = new.normalized() {
        assert_can_be_stored(&normal);
    }
    assert!(!new.pretty().is_empty() || new.text().is_empty());
    let old = parse(kind, second)?;
    assert_eq!(
        new.reads(&old).is_empty(),
        old.is_read_by(&new).is_empty(),
        "the direction may change only the wording of the findings"
    );
    assert_eq!(
        old.reads(&new).is_empty(),
        new.is_read_by(&old).is_empty(),
        "the direction may change only the wording of the findings"
    );
    assert!(new.warnings(&old).iter().all(|warning| !warning.problem.is_empty()));
    Some(())
}

/// Asserts that the stored text of `schema` parses. The registry persists only that text and parses it again
/// after a restart.
fn assert_can_be_stored(schema: &Schema) {
    if let Err(invalid) = Schema::parse(schema.kind(), schema.text(), &[]) {
        panic!("the stored text does not parse: {invalid}\n{}", schema.text());
    }
}

/// Checks decoding and encoding with the schema `text`. `value` is first decoded as a record's bytes; if that
/// fails, it is encoded as JSON typed by a user. Returns `None` if the input is too invalid to reach all
/// checks.
fn record(kind: Kind, text: &[u8], value: &[u8]) -> Option<()> {
    let schema = parse(kind, text)?;
    let decoded = schema.decode(value).ok();
    if let Some(line) = &decoded {
        assert!(json::parse(line).is_ok() && !line.contains('\n'), "not one line of JSON: {line}");
    }
    let typed = decoded.as_deref().or(str::from_utf8(value).ok())?;
    let encoded = schema.encode(typed, None).ok()?;
    if let Err(error) = schema.decode(&encoded) {
        // Defaults can make a value exceed the decoder's size or depth limit.
        let is_over_a_limit = error.message.contains("as JSON") || error.message.contains("deep");
        assert!(is_over_a_limit, "the record encoded from {typed} does not decode: {error}");
    }
    Some(())
}

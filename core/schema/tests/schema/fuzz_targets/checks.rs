//! The properties that must hold for any input to the schema crate. The fuzz targets in `fuzz/` also compile
//! this file.

use highwater_schema::{Schema, SchemaType, frame, json};

/// Runs the checks of the fuzz target `target`, and returns whether the input was valid enough to reach all of
/// them. Panics if a check fails or the target is unknown.
///
/// The input of a `*_schema` target is two schemas, and that of a `*_record` target is a schema and a record.
/// The first zero byte separates the two parts.
pub(crate) fn run(target: &str, input: &[u8]) -> bool {
    let mut parts = input.splitn(2, |&byte| byte == 0);
    let first = parts.next().unwrap_or_default();
    let second = parts.next().unwrap_or_default();
    let reached = match target {
        "json" => check_json(input),
        "frame" => check_frame(input),
        "avro_schema" => check_schemas(SchemaType::Avro, first, second),
        "avro_record" => check_record(SchemaType::Avro, first, second),
        "protobuf_schema" => check_schemas(SchemaType::Protobuf, first, second),
        "protobuf_record" => check_record(SchemaType::Protobuf, first, second),
        "json_schema" => check_schemas(SchemaType::Json, first, second),
        "json_record" => check_record(SchemaType::Json, first, second),
        _ => panic!("there is no target {target}"),
    };
    reached.is_some()
}

fn check_json(input: &[u8]) -> Option<()> {
    let syntax = json::SyntaxExtensions { comments: true, trailing_text: false };
    let mut parsed = json::parse_with(str::from_utf8(input).ok()?, syntax).ok()?;
    assert_eq!(json::parse(&parsed.to_string()).as_ref(), Ok(&parsed));
    assert_eq!(json::parse(&parsed.pretty()).as_ref(), Ok(&parsed));
    parsed.replace_numbers(&json::JsonNumber::to_jackson_value);
    assert_eq!(json::parse(&parsed.to_string()), Ok(parsed));
    Some(())
}

fn check_frame(input: &[u8]) -> Option<()> {
    let (id, payload) = frame::split(input)?;
    assert_eq!(frame::join(id, payload), input);
    assert_eq!(frame::split_record(Some(input), b""), Some((id, payload.into())));
    Some(())
}

fn parse(kind: SchemaType, text: &[u8]) -> Option<Schema> {
    Schema::parse(kind, str::from_utf8(text).ok()?, &[]).ok()
}

fn check_schemas(kind: SchemaType, first: &[u8], second: &[u8]) -> Option<()> {
    let new = parse(kind, first)?;
    assert_can_be_stored(&new);
    if let Ok(normal) = new.normalized() {
        assert_can_be_stored(&normal);
    }
    assert!(!new.pretty().is_empty() || new.text().is_empty());
    let old = parse(kind, second)?;
    assert_eq!(
        new.check_backward(&old).is_empty(),
        old.check_forward(&new).is_empty(),
        "the direction may change only the wording of the findings"
    );
    assert_eq!(
        old.check_backward(&new).is_empty(),
        new.check_forward(&old).is_empty(),
        "the direction may change only the wording of the findings"
    );
    assert!(new.warnings(&old).iter().all(|warning| !warning.problem.is_empty()));
    Some(())
}

/// Asserts that the stored text of `schema` parses. The registry persists only that text and parses it again
/// after a restart.
fn assert_can_be_stored(schema: &Schema) {
    if let Err(invalid) = Schema::parse(schema.schema_type(), schema.text(), &[]) {
        panic!("the stored text does not parse: {invalid}\n{}", schema.text());
    }
}

/// Checks that the schema `text` decodes a record to one line of JSON, and can decode again what it encodes.
/// `value` is treated as a record's bytes or, if it does not decode, as JSON typed by a user. Returns `None` if
/// the input is too invalid to reach all checks.
fn check_record(kind: SchemaType, text: &[u8], value: &[u8]) -> Option<()> {
    let schema = parse(kind, text)?;
    let decoded = schema.decode(value).ok();
    if let Some(line) = &decoded {
        assert!(json::parse(line).is_ok() && !line.contains('\n'), "not one line of JSON: {line}");
    }
    let json_input = decoded.as_deref().or(str::from_utf8(value).ok())?;
    let encoded = schema.encode(json_input, None).ok()?;
    if let Err(error) = schema.decode(&encoded) {
        // Defaults can make a value exceed the decoder's size or depth limit.
        let is_over_a_limit = error.message.contains("as JSON") || error.message.contains("deep");
        assert!(is_over_a_limit, "the record encoded from {json_input} does not decode: {error}");
    }
    Some(())
}

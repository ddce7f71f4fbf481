//! Runs every fuzz target briefly on valid input with small, seeded mutations.

mod checks;

use std::panic::catch_unwind;

use highwater_schema::{Schema, SchemaType};

use crate::random::SeededRng;

const MANIFEST: &str = include_str!("../../../fuzz/Cargo.toml");
const RUNS: u64 = 1_500;

const AVRO: &str = r#"{"type":"record","name":"n.R","aliases":["Q"],"fields":[
 {"name":"a","type":["null","R",{"type":"map","values":"double"}],"default":null},
 {"name":"b","type":{"type":"array","items":{"type":"enum","name":"E","symbols":["X","Y"],"default":"X"}},"aliases":["z"]},
 {"name":"c","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
 {"name":"d","type":{"type":"long","logicalType":"timestamp-micros"},"default":1},
 {"name":"e","type":["float","string",{"type":"fixed","name":"F","size":2}],"default":1.5}]}"#;
const AVRO_VALUE: &str =
    r#"{"a":{"a":{"k":1e3},"b":[],"c":1},"b":["X","Y"],"c":"-12.5","d":"2024-05-31T13:45:00Z","e":"s"}"#;

const PROTOBUF: &str = r#"syntax = "proto3"; package n; import "google/protobuf/timestamp.proto"; option java_package = "p";
 message M { M a = 1; repeated sint64 b = 2 [packed = true]; map<string, double> c = 3; oneof o { string d = 4; E e = 5; }
 google.protobuf.Timestamp f = 6; optional bytes g = 7; reserved 9 to 11; enum E { X = 0; Y = 1; } message N { } }"#;
const PROTOBUF_VALUE: &str =
    r#"{"a":{"e":"Y"},"b":[1,-2],"c":{"k":1.5},"d":"s","f":"2024-05-31T13:45:00Z","g":"AQI="}"#;

const JSON: &str = r##"{"type":"object","required":["b"],"additionalProperties":false,"definitions":{"e":{"enum":["X",1]}},
 "properties":{"a":{"oneOf":[{"type":"null"},{"$ref":"#"}]},"b":{"type":"array","items":{"$ref":"#/definitions/e"},"maxItems":3},
 "c":{"type":"number","minimum":0,"multipleOf":0.5},"d":{"type":"string","pattern":"^[a-z]+(x|y)?$","default":"s"}}}"##;
const JSON_VALUE: &str = r#"{"a":{"b":[]},"b":["X",1],"c":1.5,"d":"s"}"#;

/// Returns seed inputs that reach and pass every check of the fuzz target `target`.
fn valid_inputs(target: &str) -> Vec<Vec<u8>> {
    let (kind, schema, value) = match target.split('_').next() {
        Some("avro") => (SchemaType::Avro, AVRO, AVRO_VALUE),
        Some("protobuf") => (SchemaType::Protobuf, PROTOBUF, PROTOBUF_VALUE),
        _ => (SchemaType::Json, JSON, JSON_VALUE),
    };
    let pair = |first: &str, second: &[u8]| [first.as_bytes(), &[0], second].concat();
    let parsed = Schema::parse(kind, schema, &[]).unwrap();
    match target {
        "json" => vec![AVRO_VALUE.into(), r#"/* a */ [-0.5e-7, 10, "\ud83d\ude00\n", true] // b"#.into()],
        "frame" => vec![vec![0, 0, 0, 0, 7, 1], vec![1; 18]],
        _ if target.ends_with("_record") => {
            vec![pair(schema, value.as_bytes()), pair(schema, &parsed.encode(value, None).unwrap())]
        }
        _ => [Some(schema.to_owned()), parsed.serialized()]
            .iter()
            .flatten()
            .map(|text| pair(text, schema.as_bytes()))
            .collect(),
    }
}

/// Mutates `input` at a random position from `start` onwards: changes, inserts or removes one byte, or replaces
/// the entire alphanumeric word at that position, which is more likely to leave the syntax valid.
fn mutate(input: &mut Vec<u8>, start: usize, random: &mut SeededRng) {
    let word_at = |position: usize| {
        let length = input[position..].iter().take_while(|byte| byte.is_ascii_alphanumeric()).count();
        let before = input[..position].iter().rev().take_while(|byte| byte.is_ascii_alphanumeric()).count();
        position - before..position + length
    };
    let position = start + random.below(input.len() - start);
    let (target_word, source_word) = (word_at(position), word_at(random.below(input.len())));
    match random.below(8) {
        0 => input[position] = random.next_bits() as u8,
        1 => input[position] ^= 1 << random.below(8),
        2 => input.insert(position, random.pick(b"{}[]\",:;.-\\0\xff")),
        3 => drop(
            input.splice(target_word, random.pick(&["0", "-1", "2147483648", "1e400", "null", "é"]).bytes()),
        ),
        4 if position + 1 < input.len() => drop(input.remove(position)),
        _ => drop(input.splice(target_word, input[source_word].to_vec())),
    }
}

fn run(target: &str) {
    let inputs = valid_inputs(target);
    assert!(inputs.iter().all(|input| checks::run(target, input)));
    let mut valid_count = 0;
    for seed in 0..RUNS {
        let random = &mut SeededRng(seed);
        let mut input = inputs[random.below(inputs.len())].clone();
        let should_mutate_record = target.ends_with("_record") && !random.one_in(3);
        let start = if should_mutate_record { input.iter().position(|&byte| byte == 0).unwrap() } else { 0 };
        for _ in 0..=random.below(2) {
            if start < input.len() {
                mutate(&mut input, start, random);
            }
        }
        match catch_unwind(|| checks::run(target, &input)) {
            Ok(was_valid) => valid_count += u64::from(was_valid),
            Err(_) => panic!("{target} fails with seed {seed} on {}", input.escape_ascii()),
        }
    }
    assert!(valid_count > RUNS / 50, "only {valid_count} inputs of {target} get past the parser");
}

#[test]
fn every_fuzz_target_survives_mutated_input() {
    let targets: Vec<_> =
        MANIFEST.split("[[bin]]\nname = \"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert_eq!(
        targets.len(),
        2 + 2 * SchemaType::ALL.len(),
        "JSON, frames, and the schemas and records of each kind"
    );
    targets.into_iter().for_each(run);
}

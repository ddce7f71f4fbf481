//! Property tests over random Avro schemas and values.

use highwater_schema::json::parse as parse_json;

use super::model::ModelType;
use super::parse;
use crate::random::SeededRng;

const SEEDS: u64 = 1_000;

#[test]
fn a_reader_is_compatible_exactly_if_all_writer_values_resolve() {
    let mut compatible_count = 0;
    for seed in 0..SEEDS {
        let random = &mut SeededRng(seed);
        let writer = ModelType::random(random, 3);
        let reader = writer.clone().mutated(random);
        let (read, written) = (parse(&reader.text()), parse(&writer.text()));
        let is_compatible = read.check_backward(&written).is_empty();
        assert_eq!(written.check_forward(&read).is_empty(), is_compatible, "seed {seed}");
        // Unresolvable values can be rare, so an incompatible pair gets more tries.
        let tries = if is_compatible { 30 } else { 10_000 };
        let all_resolve =
            (0..tries).all(|_| reader.can_resolve(&writer, &writer.write(random, &mut Vec::new())));
        assert_eq!(all_resolve, is_compatible, "seed {seed}: {} reads {}", read.text(), written.text());
        compatible_count += u64::from(is_compatible);
    }
    assert!(
        (SEEDS / 4..SEEDS * 3 / 4).contains(&compatible_count),
        "both verdicts must be frequent: {compatible_count} are compatible"
    );
}

#[test]
fn decode_and_encode_round_trip() {
    for seed in 0..SEEDS {
        let random = &mut SeededRng(seed);
        let writer = ModelType::random(random, 3);
        let schema = parse(&writer.text());
        for _ in 0..5 {
            let mut bytes = Vec::new();
            writer.write(random, &mut bytes);
            if matches!(writer, ModelType::Logical("bytes", _)) {
                // The model writes plain Avro, but a Kafka record whose top-level type is `bytes` has no length
                // prefix.
                bytes.remove(0);
            }
            let json = schema.decode(&bytes).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            let encoded =
                schema.encode(&json, None).unwrap_or_else(|error| panic!("seed {seed}: {error} in {json}"));
            let decoded_again =
                schema.decode(&encoded).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            assert_eq!(parse_json(&decoded_again), parse_json(&json), "seed {seed}: {}", schema.text());
            assert!(parse_json(&json).is_ok(), "seed {seed}: {json}");
            assert_eq!(encoded, bytes, "seed {seed}: {json} of {}", schema.text());
        }
    }
}

#[test]
fn the_stored_text_and_the_normal_form_are_fixed_points() {
    for seed in 0..SEEDS {
        let schema = parse(&ModelType::random(&mut SeededRng(seed), 3).text());
        assert_eq!(parse(schema.text()).text(), schema.text(), "seed {seed}");
        assert_eq!(parse(&schema.pretty()).text(), schema.text(), "seed {seed}");
        if let Ok(normal) = schema.normalized() {
            assert_eq!(parse(normal.text()).normalized().unwrap().text(), normal.text(), "seed {seed}");
            assert_eq!(normal.check_backward(&schema), [], "seed {seed}");
        }
    }
}

//! Property tests over random Avro schemas and values.

use highwater_schema::json::parse as parse_json;

use super::model::Type;
use super::parse;
use crate::random::Random;

const SEEDS: u64 = 1_000;

#[test]
fn a_reader_fits_exactly_if_all_values_of_the_writer_resolve() {
    let mut fitting = 0;
    for seed in 0..SEEDS {
        let random = &mut Random(seed);
        let writer = Type::random(random, 3);
        let reader = writer.clone().changed(random);
        let (read, written) = (parse(&reader.text()), parse(&writer.text()));
        let fits = read.reads(&written).is_empty();
        assert_eq!(written.is_read_by(&read).is_empty(), fits, "seed {seed}");
        // Unresolvable values can be rare, so an incompatible pair gets more tries.
        let tries = if fits { 30 } else { 10_000 };
        let all_resolve =
            (0..tries).all(|_| reader.resolves(&writer, &writer.write(random, &mut Vec::new())));
        assert_eq!(all_resolve, fits, "seed {seed}: {} reads {}", read.text(), written.text());
        fitting += u64::from(fits);
    }
    assert!((SEEDS / 4..SEEDS * 3 / 4).contains(&fitting), "both verdicts must be frequent: {fitting} are compatible");
}

#[test]
fn encode_takes_back_what_decode_prints() {
    for seed in 0..SEEDS {
        let random = &mut Random(seed);
        let writer = Type::random(random, 3);
        let schema = parse(&writer.text());
        for _ in 0..5 {
            let mut bytes = Vec::new();
            writer.write(random, &mut bytes);
            if matches!(writer, Type::Logical("bytes", _)) {
                // The model writes plain Avro, but a Kafka record whose top-level type is `bytes` has no length
                // prefix.
                bytes.remove(0);
            }
            let json = schema.decode(&bytes).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            let encoded =
                schema.encode(&json, None).unwrap_or_else(|error| panic!("seed {seed}: {error} in {json}"));
            let again = schema.decode(&encoded).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            assert_eq!(parse_json(&again), parse_json(&json), "seed {seed}: {}", schema.text());
            assert!(parse_json(&json).is_ok(), "seed {seed}: {json}");
            assert_eq!(encoded, bytes, "seed {seed}: {json} of {}", schema.text());
        }
    }
}

#[test]
fn the_stored_text_and_the_normal_form_are_fixed_points() {
    for seed in 0..SEEDS {
        let schema = parse(&Type::random(&mut Random(seed), 3).text());
        assert_eq!(parse(schema.text()).text(), schema.text(), "seed {seed}");
        assert_eq!(parse(&schema.pretty()).text(), schema.text(), "seed {seed}");
        if let Ok(normal) = schema.normalized() {
            assert_eq!(parse(normal.text()).normalized().unwrap().text(), normal.text(), "seed {seed}");
            assert_eq!(normal.reads(&schema), [], "seed {seed}");
        }
    }
}

//! Property tests on Protobuf schemas and records that are generated or corrupted at random, from fixed seeds.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::records::{ALL_TYPES, SAMPLES, payload};
use super::texts::ALL_DECLARATIONS;
use super::{parse, proto3, schema};
use crate::Schema;

/// Generates and corrupts test inputs at random, using the SplitMix64 generator.
struct InputGenerator(u64);

impl InputGenerator {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) as usize % end
    }

    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.below(choices.len())]
    }

    /// Applies one random edit to `items`: removes an item, inserts a copy of an item, or overwrites an item
    /// with a copy of another.
    fn corrupt<T: Copy>(&mut self, items: &mut Vec<T>) {
        let copy = items[self.below(items.len())];
        let index = self.below(items.len());
        match self.below(3) {
            0 if items.len() > 1 => _ = items.remove(index),
            1 => items.insert(index, copy),
            _ => items[index] = copy,
        }
    }

    fn corrupt_bytes(&mut self, bytes: &mut Vec<u8>) {
        let index = self.below(bytes.len());
        match self.below(2) {
            0 => bytes[index] ^= 1 << self.below(8),
            _ => self.corrupt(bytes),
        }
    }

    /// Generates the text of a random message called `name`. Its plain fields get a random label from `labels`,
    /// and it has at most `depth` levels of nested messages. It uses only options that survive the conversion
    /// to a descriptor.
    fn message(&mut self, name: &str, labels: &[&str], depth: usize) -> String {
        let mut members = String::new();
        for number in 1..=self.below(7) {
            let field_type = self.pick(&[
                "int32",
                "sfixed64",
                "string",
                "bytes",
                "M",
                ".p.q.M",
                "q.E",
                "google.type.Date",
            ]);
            let options = self.pick(&["", "", "[json_name = 'a\"b']", "[deprecated = true, ctype = CORD]"]);
            let field = format!("f_{number} = {} {options};", number * 37 % 101);
            members += &match self.below(7) {
                0 => format!("map<{}, {field_type}> {field}", self.pick(&["string", "uint64"])),
                1 => format!("oneof o{number} {{ {field_type} {field} }}"),
                2 => format!("reserved {0}1, {0}3 to {0}7; reserved 'r{0}';", number * 100),
                3 if depth > 0 => self.message(&format!("N{number}"), labels, depth - 1),
                _ => format!("{} {field_type} {field}", self.pick(labels)),
            };
        }
        format!("message {name} {{ {members} }}")
    }

    fn file(&mut self) -> String {
        let syntax = self.pick(&["proto2", "proto3"]);
        let labels = ["optional", "repeated", if syntax == "proto2" { "required" } else { "" }];
        format!(
            "syntax = '{syntax}'; package p.q; import 'google/type/date.proto'; enum E {{ A = 0; B = -1; }} {}
             service S {{ rpc Get(stream M) returns (M); }}",
            self.message("M", &labels, 2)
        )
    }
}

/// Asserts the invariants of every accepted schema: its stored text parses to an identical, compatible schema,
/// it has a descriptor, and normalising is idempotent.
fn assert_invariants(accepted: &Schema) {
    let reparsed = schema(accepted.text());
    assert_eq!(reparsed.text(), accepted.text());
    assert_eq!(reparsed.check_backward(accepted), [], "{}", accepted.text());
    assert_eq!(reparsed.warnings(accepted), [], "{}", accepted.text());
    assert!(accepted.serialized().is_some());
    if let Ok(normal) = accepted.normalized() {
        assert_eq!(normal.normalized().unwrap().text(), normal.text());
    }
}

#[test]
fn text_and_descriptor_have_the_same_normal_form() {
    for seed in 0..200 {
        let original = schema(&InputGenerator(seed).file());
        assert_invariants(&original);
        let from_descriptor = schema(&original.serialized().unwrap());
        assert_eq!(
            from_descriptor.normalized().unwrap().text(),
            original.normalized().unwrap().text(),
            "seed {seed}"
        );
        assert_eq!(
            schema(&from_descriptor.serialized().unwrap()).text(),
            from_descriptor.text(),
            "seed {seed}"
        );
        assert_eq!(from_descriptor.check_backward(&original), [], "seed {seed}");
        assert_eq!(original.check_backward(&from_descriptor), [], "seed {seed}");
    }
}

#[test]
fn a_corrupted_schema_is_rejected_or_satisfies_the_invariants() {
    let original = schema(ALL_DECLARATIONS);
    let descriptor = STANDARD.decode(original.serialized().unwrap()).unwrap();
    let mut accepted = [0; 3];
    for seed in 0..600 {
        let mut generator = InputGenerator(seed);
        let mut words: Vec<_> = ALL_DECLARATIONS.split(' ').collect();
        let mut chars: Vec<_> = ALL_DECLARATIONS.chars().chain("// é\\".chars()).collect();
        let mut bytes = descriptor.clone();
        for _ in 0..=generator.below(2) {
            generator.corrupt(&mut words);
            generator.corrupt(&mut chars);
            generator.corrupt_bytes(&mut bytes);
        }
        let texts = [words.join(" "), String::from_iter(chars), STANDARD.encode(bytes)];
        for (text, accepted) in texts.iter().zip(&mut accepted) {
            let Ok(corrupted) = parse(text, &[]) else { continue };
            assert_invariants(&corrupted);
            assert_eq!(
                corrupted.check_backward(&original).len(),
                original.check_forward(&corrupted).len(),
                "seed {seed}"
            );
            corrupted.warnings(&original);
            *accepted += 1;
        }
    }
    assert!(
        accepted.iter().all(|count| (20..500).contains(count)),
        "the test must cover acceptance and rejection: {accepted:?}"
    );
}

#[test]
fn a_corrupted_record_is_rejected_or_can_be_encoded_again() {
    let schema = proto3(ALL_TYPES);
    let mut decoded = 0;
    for seed in 0..5_000 {
        let mut generator = InputGenerator(seed);
        let [first, second] = [(); 2].map(|()| SAMPLES[generator.below(SAMPLES.len())].1);
        let mut bytes = payload(&format!("{first}{second}"));
        generator.corrupt_bytes(&mut bytes);
        let Ok(json) = schema.decode(&bytes) else { continue };
        decoded += 1;
        // Encoding omits zero values of fields with implicit presence, so compare the second encoding with the
        // first instead of the input.
        let encoded =
            schema.encode(&json, None).unwrap_or_else(|error| panic!("seed {seed}: {error}\n{json}"));
        let reencoded = schema.encode(&schema.decode(&encoded).unwrap(), None).unwrap();
        assert_eq!(reencoded, encoded, "seed {seed}: {json}");
    }
    assert!((1_000..4_500).contains(&decoded), "the test must cover acceptance and rejection: {decoded}");
}

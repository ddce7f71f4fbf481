//! Property tests on Protobuf schemas and records that are generated or corrupted at random, from fixed seeds.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::records::{ALL_TYPES, SAMPLES, payload};
use super::texts::EVERYTHING;
use super::{parse, proto3, schema};
use crate::Schema;

/// Generates and corrupts test inputs at random, using the SplitMix64 generator.
struct Random(u64);

impl Random {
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
    fn damage<T: Copy>(&mut self, items: &mut Vec<T>) {
        let copy = items[self.below(items.len())];
        let at = self.below(items.len());
        match self.below(3) {
            0 if items.len() > 1 => _ = items.remove(at),
            1 => items.insert(at, copy),
            _ => items[at] = copy,
        }
    }

    fn damage_bytes(&mut self, bytes: &mut Vec<u8>) {
        let at = self.below(bytes.len());
        match self.below(2) {
            0 => bytes[at] ^= 1 << self.below(8),
            _ => self.damage(bytes),
        }
    }

    /// Generates the text of a random message. It uses only options that survive the conversion to a
    /// descriptor.
    fn message(&mut self, name: &str, labels: &[&str], depth: usize) -> String {
        let mut members = String::new();
        for number in 1..=self.below(7) {
            let of = self.pick(&[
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
                0 => format!("map<{}, {of}> {field}", self.pick(&["string", "uint64"])),
                1 => format!("oneof o{number} {{ {of} {field} }}"),
                2 => format!("reserved {0}1, {0}3 to {0}7; reserved 'r{0}';", number * 100),
                3 if depth > 0 => self.message(&format!("N{number}"), labels, depth - 1),
                _ => format!("{} {of} {field}", self.pick(labels)),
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
fn assert_sound(accepted: &Schema) {
    let again = schema(accepted.text());
    assert_eq!(again.text(), accepted.text());
    assert_eq!(again.reads(accepted), [], "{}", accepted.text());
    assert_eq!(again.warnings(accepted), [], "{}", accepted.text());
    assert!(accepted.serialized().is_some());
    if let Ok(normal) = accepted.normalized() {
        assert_eq!(normal.normalized().unwrap().text(), normal.text());
    }
}

#[test]
fn text_and_descriptor_meet_in_the_normal_form() {
    for seed in 0..200 {
        let original = schema(&Random(seed).file());
        assert_sound(&original);
        let described = schema(&original.serialized().unwrap());
        assert_eq!(
            described.normalized().unwrap().text(),
            original.normalized().unwrap().text(),
            "seed {seed}"
        );
        assert_eq!(schema(&described.serialized().unwrap()).text(), described.text(), "seed {seed}");
        assert_eq!(described.reads(&original), [], "seed {seed}");
        assert_eq!(original.reads(&described), [], "seed {seed}");
    }
}

#[test]
fn a_damaged_schema_is_refused_or_sound() {
    let original = schema(EVERYTHING);
    let descriptor = STANDARD.decode(original.serialized().unwrap()).unwrap();
    let mut accepted = [0; 3];
    for seed in 0..600 {
        let mut random = Random(seed);
        let mut words: Vec<_> = EVERYTHING.split(' ').collect();
        let mut letters: Vec<_> = EVERYTHING.chars().chain("// é\\".chars()).collect();
        let mut bytes = descriptor.clone();
        for _ in 0..=random.below(2) {
            random.damage(&mut words);
            random.damage(&mut letters);
            random.damage_bytes(&mut bytes);
        }
        let texts = [words.join(" "), String::from_iter(letters), STANDARD.encode(bytes)];
        for (text, accepted) in texts.iter().zip(&mut accepted) {
            let Ok(damaged) = parse(text, &[]) else { continue };
            assert_sound(&damaged);
            assert_eq!(damaged.reads(&original).len(), original.is_read_by(&damaged).len(), "seed {seed}");
            damaged.warnings(&original);
            *accepted += 1;
        }
    }
    assert!(accepted.iter().all(|count| (20..500).contains(count)), "the test must cover acceptance and rejection: {accepted:?}");
}

#[test]
fn a_damaged_record_is_refused_or_can_be_written_again() {
    let schema = proto3(ALL_TYPES);
    let mut decoded = 0;
    for seed in 0..5_000 {
        let mut random = Random(seed);
        let [first, second] = [(); 2].map(|()| SAMPLES[random.below(SAMPLES.len())].1);
        let mut bytes = payload(&format!("{first}{second}"));
        random.damage_bytes(&mut bytes);
        let Ok(json) = schema.decode(&bytes) else { continue };
        decoded += 1;
        // Encoding omits zero values of fields with implicit presence, so compare the second encoding with the
        // first instead of the input.
        let written =
            schema.encode(&json, None).unwrap_or_else(|error| panic!("seed {seed}: {error}\n{json}"));
        let again = schema.encode(&schema.decode(&written).unwrap(), None).unwrap();
        assert_eq!(again, written, "seed {seed}: {json}");
    }
    assert!((1_000..4_500).contains(&decoded), "the test must cover acceptance and rejection: {decoded}");
}

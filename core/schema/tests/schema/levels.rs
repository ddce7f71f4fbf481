//! Tests which earlier versions each compatibility level checks, and in which direction.

use highwater_schema::{Kind, Level, check};

use crate::avro::parse;

/// For each level of `Level::ALL`, returns the index in `earlier` of the first version reported as incompatible
/// with `new`, or `None` if `new` passes.
fn refusals(new: &str, earlier: [&str; 2]) -> [Option<usize>; 7] {
    let [first, last] = earlier.map(parse);
    Level::ALL.map(|level| check(level, &parse(new), &[&first, &last]).first().map(|(index, _)| *index))
}

#[test]
fn a_plain_level_asks_the_last_version_and_a_transitive_one_all() {
    let [int, long, double] = ["\"int\"", "\"long\"", "\"double\""];
    assert_eq!(refusals(long, [double, int]), [None, None, Some(0), Some(1), Some(1), Some(1), Some(1)]);
    assert_eq!(refusals(long, [int, double]), [None, Some(1), Some(1), None, Some(0), Some(1), Some(1)]);
    assert_eq!(refusals(long, [int, long]), [None, None, None, None, Some(0), None, Some(0)]);
    assert_eq!(check(Level::FullTransitive, &parse(int), &[]), []);
}

#[test]
fn names_are_read_in_any_case() {
    assert_eq!("full_transitive".parse(), Ok(Level::FullTransitive));
    assert_eq!("Protobuf".parse(), Ok(Kind::Protobuf));
    let error = "XML".parse::<Kind>().unwrap_err();
    assert_eq!(error.to_string(), "`XML` is not a schema type: use one of AVRO, PROTOBUF, JSON");
}

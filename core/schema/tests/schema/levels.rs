//! Tests which earlier versions each compatibility level checks, and in which direction.

use highwater_schema::{CompatibilityLevel, SchemaType, check};

use crate::avro::parse;

/// For each level of `CompatibilityLevel::ALL`, returns the index in `earlier` of the first version reported as
/// incompatible with `new`, or `None` if `new` is compatible at that level.
fn incompatible_versions(new: &str, earlier: [&str; 2]) -> [Option<usize>; 7] {
    let [first, last] = earlier.map(parse);
    CompatibilityLevel::ALL
        .map(|level| check(level, &parse(new), &[&first, &last]).first().map(|(index, _)| *index))
}

#[test]
fn plain_levels_check_the_last_version_and_transitive_levels_check_all() {
    let [int, long, double] = ["\"int\"", "\"long\"", "\"double\""];
    assert_eq!(
        incompatible_versions(long, [double, int]),
        [None, None, Some(0), Some(1), Some(1), Some(1), Some(1)]
    );
    assert_eq!(
        incompatible_versions(long, [int, double]),
        [None, Some(1), Some(1), None, Some(0), Some(1), Some(1)]
    );
    assert_eq!(incompatible_versions(long, [int, long]), [None, None, None, None, Some(0), None, Some(0)]);
    assert_eq!(check(CompatibilityLevel::FullTransitive, &parse(int), &[]), []);
}

#[test]
fn level_and_type_names_are_case_insensitive() {
    assert_eq!("full_transitive".parse(), Ok(CompatibilityLevel::FullTransitive));
    assert_eq!("Protobuf".parse(), Ok(SchemaType::Protobuf));
    let error = "XML".parse::<SchemaType>().unwrap_err();
    assert_eq!(error.to_string(), "`XML` is not a schema type: use one of AVRO, PROTOBUF, JSON");
}

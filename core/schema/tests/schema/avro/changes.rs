//! Tests the findings and warnings that users see for a change to an Avro schema.

use highwater_schema::CompatibilityFinding;

use super::{parse, quoted, record, record_with_field};

#[track_caller]
fn assert_findings(findings: &[CompatibilityFinding], expected: &[&str]) {
    let sentences: Vec<_> = findings.iter().map(CompatibilityFinding::to_string).collect();
    assert_eq!(sentences, expected.iter().map(|sentence| quoted(sentence)).collect::<Vec<_>>());
}

fn record_with_enum(symbols_and_attributes: &str) -> String {
    record_with_field(&format!("{{'type':'enum','name':'E','symbols':{symbols_and_attributes}}}"))
}

#[test]
fn missing_field_finding_distinguishes_addition_from_removal() {
    let without = parse(&record(""));
    let with = parse(&record("{'name':'tip','type':'int'}"));
    assert_findings(
        &with.check_backward(&without),
        &["the new field `tip` has no default, so old records cannot be read: give `tip` a default"],
    );
    assert_findings(
        &without.check_forward(&with),
        &["the field `tip` is removed, but old readers need it because it has no default: \
           keep `tip`, or first register a version that gives it a default"],
    );
    assert_findings(&without.check_backward(&with), &[]);
    let remedy = with.check_backward(&parse(&record_with_field("'int'"))).remove(0).remedy;
    assert_eq!(remedy, Some(quoted("give `tip` a default, or 'aliases': ['a'] if it is `a` renamed")));
}

#[test]
fn a_change_inside_of_unions_and_arrays_names_its_field() {
    let order = |price: &str| {
        let item =
            format!("{{'type':'record','name':'Item','fields':[{{'name':'price','type':'{price}'}}]}}");
        parse(&record_with_field(&format!("['null',{{'type':'array','items':{item}}}]")))
    };
    assert_findings(
        &order("int").check_backward(&order("long")),
        &[
            "`a[].price` changes from long to int, so old records cannot be read: keep long, or use a union with both types",
        ],
    );
    assert_findings(
        &order("long").check_forward(&order("int")),
        &["`a[].price` changes from int to long, so old readers cannot read new records: \
           keep int, and add a new field for the new type"],
    );
}

#[test]
fn branches_symbols_names_and_sizes_are_explained() {
    let required = parse(&record_with_field("'int'"));
    let optional = parse(&record_with_field("['null','int']"));
    assert_findings(
        &required.check_backward(&optional),
        &["`a` can no longer be null, but it may be in old records: keep 'null' in its union"],
    );
    assert_findings(
        &optional.check_forward(&required),
        &[
            "`a` may now be null, which old readers do not take: keep its type, and add a new field for such values",
        ],
    );
    assert_findings(
        &parse(&record_with_enum("['A']")).check_backward(&parse(&record_with_enum("['A','B']"))),
        &["`a` loses `B`, which old records may hold: keep all symbols, or give the enum a default"],
    );
    assert_findings(
        &parse("{'type':'fixed','name':'n.G','size':2}")
            .check_backward(&parse("{'type':'fixed','name':'n.F','size':1}")),
        &[
            "the fixed `n.F` is renamed to `n.G`, so old records cannot be read: give it 'aliases': ['n.F']",
            "the size of the schema changes from 1 to 2 bytes: keep the size, and add a new field for the new one",
        ],
    );
}

#[test]
fn an_alias_that_matches_two_fields_is_rejected() {
    let old = parse(&record("{'name':'a','type':'int'},{'name':'b','type':'int'}"));
    let new = parse(&record_with_field("'int','aliases':['b']"));
    assert_findings(
        &new.check_backward(&old),
        &["the field `a` of R matches both `a` and `b` of old records: remove the alias `b`"],
    );
}

#[test]
fn compatible_changes_that_corrupt_data_get_a_warning() {
    let decimal = |precision: u32, scale: u32| {
        record_with_field(&format!(
            "['null',{{'type':'bytes','logicalType':'decimal','precision':{precision},'scale':{scale}}}]"
        ))
    };
    let long = |key: &str, value: &str| record_with_field(&format!("{{'type':'long','{key}':'{value}'}}"));
    for (old, new, code, expected_text) in [
        (decimal(9, 2), decimal(9, 4), "DECIMAL_SCALE_CHANGED", "old amounts read 100 times too small"),
        (decimal(9, 2), decimal(5, 2), "DECIMAL_PRECISION_CHANGED", "old amounts may not fit"),
        (
            long("logicalType", "timestamp-millis"),
            long("logicalType", "timestamp-micros"),
            "LOGICAL_TYPE_CHANGED",
            "millis to",
        ),
        (
            long("connect.name", "time.Timestamp"),
            long("connect.name", "time.MicroTimestamp"),
            "LOGICAL_TYPE_CHANGED",
            "Micro",
        ),
        (record_with_field("'long'"), record_with_field("['null','double']"), "PRECISION_LOST", "2^53"),
        (record_with_field("'bytes'"), record_with_field("'string'"), "BYTES_TO_STRING", "not UTF-8"),
        (
            record_with_field("'int'"),
            record("{'name':'b','type':['null','int'],'default':null}"),
            "FIELD_RENAMED",
            "[\"a\"]",
        ),
        (
            record_with_field("'int','default':1"),
            record_with_field("'int','default':2"),
            "DEFAULT_CHANGED",
            "from 1 to 2",
        ),
        (record(""), record_with_field("'string','default':null"), "INVALID_DEFAULT", "not of type string"),
        (
            record_with_field("'int'"),
            record_with_field("'int','logicalType':'date'"),
            "LOGICAL_TYPE_IGNORED",
            "move it",
        ),
        (
            record_with_enum("['A','B']"),
            record_with_enum("['A'],'default':'A'"),
            "ENUM_SYMBOLS_REMOVED",
            "read as `A`",
        ),
        (record(""), record("").replace("'R'", "'n.R'"), "NAMESPACE_CHANGED", "`R` becomes `n.R`"),
    ] {
        let (old, new) = (parse(&old), parse(&new));
        assert_findings(&new.check_backward(&old), &[]);
        let [warning] = &new.warnings(&old)[..] else { panic!("{code}: {:?}", new.warnings(&old)) };
        assert_eq!(warning.code, code);
        assert!(warning.to_string().contains(expected_text), "{warning}");
        assert_findings(&new.warnings(&new), &[]);
    }
}

#[test]
fn harmless_changes_get_no_warning() {
    for (old, new) in [
        (record_with_field("'int'"), record_with_field("'long'")),
        (record_with_field("'long'"), record_with_field("['double','long']")),
        (record_with_field("'int','default':0"), record_with_field("'double','default':0.0")),
        (record_with_field("'int'"), record("{'name':'b','type':'int','default':0,'aliases':['a']}")),
        (record_with_field("'int'"), record("{'name':'b','type':'string','default':''}")),
    ] {
        assert_findings(&parse(&new).warnings(&parse(&old)), &[]);
    }
}

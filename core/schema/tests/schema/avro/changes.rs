//! Tests the findings and warnings that users see for a change to an Avro schema.

use highwater_schema::Finding;

use super::{holding, parse, quoted, record};

#[track_caller]
fn assert_says(findings: &[Finding], expected: &[&str]) {
    let sentences: Vec<_> = findings.iter().map(Finding::to_string).collect();
    assert_eq!(sentences, expected.iter().map(|sentence| quoted(sentence)).collect::<Vec<_>>());
}

fn enumeration(rest: &str) -> String {
    holding(&format!("{{'type':'enum','name':'E','symbols':{rest}}}"))
}

#[test]
fn a_missing_field_is_explained_for_the_change_that_was_made() {
    let without = parse(&record(""));
    let with = parse(&record("{'name':'tip','type':'int'}"));
    assert_says(
        &with.reads(&without),
        &["the new field `tip` has no default, so old records cannot be read: give `tip` a default"],
    );
    assert_says(
        &without.is_read_by(&with),
        &["the field `tip` is removed, but old readers need it because it has no default: \
           keep `tip`, or first register a version that gives it a default"],
    );
    assert_says(&without.reads(&with), &[]);
    let cure = with.reads(&parse(&holding("'int'"))).remove(0).cure;
    assert_eq!(cure, Some(quoted("give `tip` a default, or 'aliases': ['a'] if it is `a` renamed")));
}

#[test]
fn a_change_inside_of_unions_and_arrays_names_its_field() {
    let order = |price: &str| {
        let item =
            format!("{{'type':'record','name':'Item','fields':[{{'name':'price','type':'{price}'}}]}}");
        parse(&holding(&format!("['null',{{'type':'array','items':{item}}}]")))
    };
    assert_says(
        &order("int").reads(&order("long")),
        &[
            "`a[].price` changes from long to int, so old records cannot be read: keep long, or use a union with both types",
        ],
    );
    assert_says(
        &order("long").is_read_by(&order("int")),
        &["`a[].price` changes from int to long, so old readers cannot read new records: \
           keep int, and add a new field for the new type"],
    );
}

#[test]
fn branches_symbols_names_and_sizes_are_explained() {
    let required = parse(&holding("'int'"));
    let optional = parse(&holding("['null','int']"));
    assert_says(
        &required.reads(&optional),
        &["`a` can no longer be null, but it may be in old records: keep 'null' in its union"],
    );
    assert_says(
        &optional.is_read_by(&required),
        &[
            "`a` may now be null, which old readers do not take: keep its type, and add a new field for such values",
        ],
    );
    assert_says(
        &parse(&enumeration("['A']")).reads(&parse(&enumeration("['A','B']"))),
        &["`a` loses `B`, which old records may hold: keep all symbols, or give the enum a default"],
    );
    assert_says(
        &parse("{'type':'fixed','name':'n.G','size':2}")
            .reads(&parse("{'type':'fixed','name':'n.F','size':1}")),
        &[
            "the fixed `n.F` is renamed to `n.G`, so old records cannot be read: give it 'aliases': ['n.F']",
            "the size of the schema changes from 1 to 2 bytes: keep the size, and add a new field for the new one",
        ],
    );
}

#[test]
fn an_alias_that_matches_two_fields_is_refused() {
    let old = parse(&record("{'name':'a','type':'int'},{'name':'b','type':'int'}"));
    let new = parse(&holding("'int','aliases':['b']"));
    assert_says(
        &new.reads(&old),
        &["the field `a` of R matches both `a` and `b` of old records: remove the alias `b`"],
    );
}

#[test]
fn changes_that_pass_and_spoil_data_get_a_warning() {
    let decimal = |precision: u32, scale: u32| {
        holding(&format!(
            "['null',{{'type':'bytes','logicalType':'decimal','precision':{precision},'scale':{scale}}}]"
        ))
    };
    let long = |key: &str, value: &str| holding(&format!("{{'type':'long','{key}':'{value}'}}"));
    for (old, new, code, words) in [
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
        (holding("'long'"), holding("['null','double']"), "PRECISION_LOST", "2^53"),
        (holding("'bytes'"), holding("'string'"), "BYTES_TO_STRING", "not UTF-8"),
        (
            holding("'int'"),
            record("{'name':'b','type':['null','int'],'default':null}"),
            "FIELD_RENAMED",
            "[\"a\"]",
        ),
        (holding("'int','default':1"), holding("'int','default':2"), "DEFAULT_CHANGED", "from 1 to 2"),
        (record(""), holding("'string','default':null"), "INVALID_DEFAULT", "not of type string"),
        (holding("'int'"), holding("'int','logicalType':'date'"), "LOGICAL_TYPE_IGNORED", "move it"),
        (enumeration("['A','B']"), enumeration("['A'],'default':'A'"), "ENUM_SYMBOLS_REMOVED", "read as `A`"),
        (record(""), record("").replace("'R'", "'n.R'"), "NAMESPACE_CHANGED", "`R` becomes `n.R`"),
    ] {
        let (old, new) = (parse(&old), parse(&new));
        assert_says(&new.reads(&old), &[]);
        let [warning] = &new.warnings(&old)[..] else { panic!("{code}: {:?}", new.warnings(&old)) };
        assert_eq!(warning.code, code);
        assert!(warning.to_string().contains(words), "{warning}");
        assert_says(&new.warnings(&new), &[]);
    }
}

#[test]
fn harmless_changes_get_no_warning() {
    for (old, new) in [
        (holding("'int'"), holding("'long'")),
        (holding("'long'"), holding("['double','long']")),
        (holding("'int','default':0"), holding("'double','default':0.0")),
        (holding("'int'"), record("{'name':'b','type':'int','default':0,'aliases':['a']}")),
        (holding("'int'"), record("{'name':'b','type':'string','default':''}")),
    ] {
        assert_says(&parse(&new).warnings(&parse(&old)), &[]);
    }
}

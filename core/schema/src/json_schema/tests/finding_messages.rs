//! Tests of the message texts of JSON Schema compatibility findings and warnings.

use super::schema;
use crate::{CompatibilityDirection, CompatibilityFinding};

fn messages(findings: &[CompatibilityFinding]) -> String {
    findings.iter().map(CompatibilityFinding::to_string).collect::<Vec<_>>().join("\n")
}

/// Returns a schema that has the subschema `city` at the path `stops[].city`.
fn nested(city: &str) -> String {
    format!(
        "{{'properties':{{'stops':{{'type':['array','null'],'items':{{'properties':{{'city':{city}}}}}}}}}}}"
    )
}

#[test]
fn findings_describe_the_change_from_the_old_to_the_new_schema() {
    for (wide, narrow, narrowed, widened) in [
        (
            "{'maxLength':9}",
            "{'maxLength':5}",
            "`maxLength` of `stops[].city` went from 9 to 5",
            "went from 5 to 9",
        ),
        ("{'type':'string'}", "{'minLength':1}", "now has `minLength` (1)", "has lost `minLength` (1)"),
        (
            "{'type':'string','enum':['a','b']}",
            "{'type':'string','enum':['a']}",
            "no longer allows \"b\"",
            "now allows \"b\"",
        ),
        (
            "{'type':['string','null']}",
            "{'type':'string'}",
            "was a string or null and is now a string,",
            "was a string and is now a string or null",
        ),
        (
            "{'properties':{'a':{}}}",
            "{'properties':{'a':{}},'required':['a']}",
            "`stops[].city.a` is now required",
            "is no longer required",
        ),
        (
            "{'type':'object'}",
            "{'properties':{'tip':{'type':'null'}}}",
            "close the object first",
            "`stops[].city.tip` is gone",
        ),
        (
            "{'additionalProperties':{},'properties':{}}",
            "{'additionalProperties':{},'properties':{'a':false}}",
            "is new",
            "is gone",
        ),
    ] {
        let (wide, narrow) = (schema(&nested(wide)), schema(&nested(narrow)));
        for (direction, expected) in
            [(CompatibilityDirection::Backward, narrowed), (CompatibilityDirection::Forward, widened)]
        {
            let reported = messages(&narrow.compare(&wide, direction));
            assert!(
                reported.contains(expected) && reported.contains("`stops[].city") && !reported.contains('\n'),
                "{reported}"
            );
        }
    }
}

#[test]
fn compatible_changes_that_corrupt_data_cause_warnings() {
    for (earlier, new, expected) in [
        (
            "{'type':'string','format':'date'}",
            "{'type':'string','format':'time'}",
            "`format` from \"date\" to \"time\"",
        ),
        ("{'format':'date'}", "{'anyOf':[{'format':'time'},{'type':'null'}]}", "has changed its `format`"),
        (
            "{'connect.parameters':{'scale':'2'}}",
            "{'connect.parameters':{'scale':'3'}}",
            "its `connect.parameters`",
        ),
        ("{'default':1}", "{'default':2}", "`default` from 1 to 2"),
        ("{'maxLength':1}", "{'type':'string','maxLength':1}", "had no `type`"),
        ("{'type':'object'}", "{'required':['a']}", "`properties` does not list it"),
        (
            "{'properties':{'a':{}}}",
            "{'properties':{'a':{'default':1}},'required':['a']}",
            "in spite of its default",
        ),
        ("{'properties':{'a':{}}}", "{'properties':{'b':{}}}", "looks like a new name for `a`"),
        ("{'type':'object'}", "{'patternProperties':{'a':false}}", "now has `patternProperties`"),
        ("{'prefixItems':[{}]}", "{'prefixItems':[false]}", "has changed its `prefixItems`"),
        ("{'if':{},'then':{}}", "{'if':{},'then':false}", "has changed its `then`"),
    ] {
        let (earlier, new) = (schema(&nested(earlier)), schema(&nested(new)));
        assert_eq!(new.compare(&earlier, CompatibilityDirection::Backward), []);
        let reported = messages(&new.warnings(&earlier));
        assert!(
            reported.contains(expected) && reported.contains("`stops[].city") && !reported.contains('\n'),
            "{reported}"
        );
        assert_eq!(new.warnings(&new), []);
    }
}

#[test]
fn a_change_reached_through_two_refs_passes_with_a_warning() {
    let [earlier, new] = ["string", "null"]
        .map(|kind| schema(&format!("{{'$ref':'#/a','a':{{'$ref':'#/b'}},'b':{{'type':'{kind}'}}}}")));
    assert_eq!(new.compare(&earlier, CompatibilityDirection::Backward), []);
    assert!(messages(&new.warnings(&earlier)).contains("was a string and is now null"));
}

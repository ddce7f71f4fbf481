//! Table-driven tests of JSON Schema compatibility. Each row has two schemas, the expected finding codes for a
//! change from the first to the second, and the expected codes for the reverse change.

use super::{backward_codes, parse_with, schema};
use crate::{CompatibilityLevel, Schema, SchemaType};

fn check(rows: &[(&str, &str, &str, &str)]) {
    for (first, second, codes_for_change, codes_for_reverse) in rows {
        let (a, b) = (schema(first), schema(second));
        assert_eq!(
            (backward_codes(&a, &b).as_str(), backward_codes(&b, &a).as_str()),
            (*codes_for_change, *codes_for_reverse),
            "{first} and {second}"
        );
    }
}

#[test]
fn a_limit_may_be_loosened_or_removed() {
    for (kind, keyword, name) in [
        ("string", "minLength", "MIN_LENGTH"),
        ("string", "maxLength", "MAX_LENGTH"),
        ("number", "minimum", "MINIMUM"),
        ("number", "maximum", "MAXIMUM"),
        ("number", "exclusiveMinimum", "EXCLUSIVE_MINIMUM"),
        ("number", "exclusiveMaximum", "EXCLUSIVE_MAXIMUM"),
        ("array", "minItems", "MIN_ITEMS"),
        ("array", "maxItems", "MAX_ITEMS"),
        ("object", "minProperties", "MIN_PROPERTIES"),
        ("object", "maxProperties", "MAX_PROPERTIES"),
    ] {
        let [low, high] = [2, 10].map(|limit| format!("{{'type':'{kind}','{keyword}':{limit}}}"));
        check(&[(&format!("{{'type':'{kind}'}}"), &low, &format!("{name}_ADDED"), ""), (&low, &low, "", "")]);
        if name.contains("MIN") {
            check(&[(&low, &high, &format!("{name}_INCREASED"), "")]);
        } else {
            check(&[(&high, &low, &format!("{name}_DECREASED"), "")]);
        }
    }
}

#[test]
fn scalar_changes_have_the_expected_findings() {
    check(&[
        ("{}", "{'type':'null'}", "TYPE_CHANGED", ""),
        ("{'type':'null'}", "false", "TYPE_CHANGED", ""),
        ("{'type':'number'}", "{'type':'integer'}", "TYPE_NARROWED", ""),
        ("{'type':'string'}", "{'type':'string','pattern':'a'}", "PATTERN_ADDED", ""),
        ("{'pattern':'a'}", "{'pattern':'a|b'}", "PATTERN_CHANGED", "PATTERN_CHANGED"),
        ("{'maximum':1}", "{'maximum':1.0}", "", ""),
        ("{'type':'number'}", "{'multipleOf':2}", "MULTIPLE_OF_ADDED", ""),
        ("{'multipleOf':0.1}", "{'multipleOf':0.3}", "MULTIPLE_OF_EXPANDED", ""),
        ("{'multipleOf':2}", "{'multipleOf':3}", "MULTIPLE_OF_CHANGED", "MULTIPLE_OF_CHANGED"),
        ("{'enum':[1,{'a':1,'b':2}]}", "{'enum':[{'b':2,'a':1}]}", "ENUM_ARRAY_NARROWED", ""),
        ("{'const':1}", "{'const':2}", "ENUM_ARRAY_CHANGED", "ENUM_ARRAY_CHANGED"),
        ("{'const':1}", "{'enum':[1]}", "TYPE_CHANGED", "TYPE_CHANGED"),
        ("{DRAFT4,'const':1}", "{}", "", ""),
        ("{'type':'string','connect.type':'bytes'}", "{'type':'number','connect.type':'bytes'}", "", ""),
        ("{'type':'string','format':'date','title':'a'}", "{'type':'string','default':''}", "", ""),
        ("{'type':'integer'}", "{'type':'integer','format':'int32'}", "TYPE_CHANGED", ""),
        ("{MODERN,'type':'integer'}", "{MODERN,'type':'integer','format':'int32'}", "", ""),
    ]);
}

#[test]
fn object_changes_have_the_expected_findings() {
    let closed = |rest: &str| format!("{{'additionalProperties':false,'x':{{}},{rest}}}");
    let none = closed("'properties':{}");
    let optional = closed("'properties':{'a':{'type':'null'}}");
    let required = |a: &str| closed(&format!("'required':['a'],'properties':{{'a':{a}}}"));
    let removed = "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL";
    let added = "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL";
    check(&[
        (
            "{'type':'object'}",
            "{'properties':{'a':{'type':'null'}}}",
            "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
            "",
        ),
        ("{'type':'object'}", "{'properties':{'a':{'title':'t'}},'required':['a','b']}", "", ""),
        ("{MODERN,'properties':{}}", "{'properties':{}}", "TYPE_CHANGED", ""),
        (&none, &optional, "", removed),
        (&none, &closed("'properties':{'a':false}"), "", ""),
        (&none, &required("{'type':'null'}"), added, removed),
        (&none, &required("{'default':null}"), "", removed),
        (&none, &required("{'$ref':'#/x','default':null}"), added, removed),
        (&optional, &required("{'type':'null'}"), "REQUIRED_ATTRIBUTE_ADDED", ""),
        (&optional, &required("{'type':'null','default':null}"), "", ""),
        ("{'type':'object'}", &none, "ADDITIONAL_PROPERTIES_REMOVED", ""),
        (
            "{'additionalProperties':true}",
            "{'additionalProperties':{}}",
            "ADDITIONAL_PROPERTIES_NARROWED",
            "",
        ),
        ("{'additionalProperties':{}}", "{'additionalProperties':{'type':'null'}}", "TYPE_CHANGED", ""),
        ("{'type':'object'}", "{'dependencies':{'a':['b']}}", "DEPENDENCY_ARRAY_ADDED", ""),
        (
            "{'dependencies':{'a':['b']}}",
            "{MODERN,'dependentRequired':{'a':['b','c']}}",
            "DEPENDENCY_ARRAY_EXTENDED",
            "",
        ),
        (
            "{'dependencies':{'a':['b']}}",
            "{'dependencies':{'a':['c']}}",
            "DEPENDENCY_ARRAY_CHANGED",
            "DEPENDENCY_ARRAY_CHANGED",
        ),
        ("{'type':'object'}", "{'dependencies':{'a':{}}}", "DEPENDENCY_SCHEMA_ADDED", ""),
        ("{'dependencies':{'a':{}}}", "{MODERN,'dependentSchemas':{'a':false}}", "TYPE_CHANGED", ""),
    ]);
}

#[test]
fn partially_open_object_changes_have_the_expected_findings() {
    let object = |properties: &str| {
        format!("{{'patternProperties':{{'^n_':{{'type':'number'}}}},'properties':{{{properties}}}}}")
    };
    let added = "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
    let removed = "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
    check(&[
        (&object(""), &object("'n_a':{'type':'number'}"), "", ""),
        (&object(""), &object("'n_a':{'type':'integer'}"), added, ""),
        (&object(""), &object("'n_a':{}"), "", removed),
        (&object(""), &object("'other':{'type':'null'}"), "", "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL"),
        (&object("").replace("^n_", "a(?=b)"), &object("'n_a':{'type':'number'}"), added, removed),
    ]);
}

#[test]
fn array_changes_have_the_expected_findings() {
    let tuple = |items: &str, others: &str| format!("{{'items':[{items}],'additionalItems':{others}}}");
    let (null, two) = ("{'type':'null'}", "{'type':'null'},{'type':'null'}");
    let added = "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
    let removed = "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
    check(&[
        ("{'type':'array'}", "{'items':{}}", "SCHEMA_ADDED", ""),
        ("{'type':'array'}", "{'uniqueItems':true}", "UNIQUE_ITEMS_ADDED", ""),
        ("{'items':{}}", "{'items':{},'additionalItems':false}", "", ""),
        (&tuple(null, "true"), &tuple(two, "true"), "ITEM_ADDED_TO_OPEN_CONTENT_MODEL", ""),
        (&tuple("", "true"), &tuple("{}", "true"), "", ""),
        (&tuple(null, "false"), &tuple(two, "false"), "", "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL"),
        (&tuple(null, null), &tuple(two, null), "", ""),
        (&tuple("", null), &tuple("{'type':'string'}", null), added, removed),
        (&tuple(null, "true"), &tuple(null, "false"), "ADDITIONAL_ITEMS_REMOVED", ""),
        (&tuple(null, "true"), &tuple(null, null), "ADDITIONAL_ITEMS_NARROWED", ""),
        (&tuple(null, "false"), "{MODERN,'prefixItems':[{'type':'null'}],'items':false}", "", ""),
    ]);
}

#[test]
fn combined_schema_changes_have_the_expected_findings() {
    let parts = "COMBINED_TYPE_SUBSCHEMAS_CHANGED";
    check(&[
        ("{'type':'string'}", "{'type':['null','string']}", "", "TYPE_CHANGED"),
        ("{'type':['null','string']}", "{'type':['string','null','array']}", "", "SUM_TYPE_NARROWED"),
        ("{'type':['null','string']}", "{'type':['null','array']}", parts, parts),
        (
            "{'type':['null','string']}",
            "{'oneOf':[{'type':'string'},{'type':'null'}]}",
            "COMBINED_TYPE_CHANGED",
            "",
        ),
        ("{'type':'string','enum':['a']}", "{'type':'string','enum':['a','b']}", "", parts),
        ("{'type':'string','enum':['a']}", "{'type':'string'}", "", "TYPE_CHANGED"),
        (
            "{'allOf':[{'minimum':1}]}",
            "{'allOf':[{'minimum':1},{'maxLength':1}]}",
            "PRODUCT_TYPE_EXTENDED",
            "",
        ),
        ("{'allOf':[{'minimum':1}]}", "{'allOf':[{'minimum':1},{'minimum':1}]}", "", ""),
        ("{'allOf':[{'minimum':1}]}", "{'oneOf':[{'minimum':1}]}", "", ""),
        ("{'allOf':[{'minimum':1}]}", "{'minimum':1}", "", ""),
        ("{'not':{'type':'integer'}}", "{'not':{'type':'number'}}", "NOT_TYPE_EXTENDED", ""),
        // The matching must reassign the first subschema to another partner, so that the second subschema finds
        // one.
        ("{'anyOf':[{'maximum':2},{'maximum':5}]}", "{'anyOf':[{'maximum':6},{'maximum':3}]}", "", parts),
        // Each subschema needs its own partner, although one of the reader's subschemas is compatible with
        // both.
        (
            "{'anyOf':[{'maximum':1},{'maximum':2}]}",
            "{'anyOf':[{'maximum':3},{'type':'null'}]}",
            parts,
            parts,
        ),
        ("{'oneOf':[{'type':'string','const':'a'}]}", "{'oneOf':[{'type':'string'}]}", "", parts),
        (
            "{MODERN,'oneOf':[{'type':'string','const':'a'}]}",
            "{MODERN,'oneOf':[{'type':'string'}]}",
            "SUM_TYPE_NARROWED",
            "",
        ),
    ]);
}

#[test]
fn a_change_inside_a_reference_cycle_is_found() {
    let ring = |kind: &str| {
        format!(
            "{{'oneOf':[{{'$ref':'#/a'}},{{'$ref':'#/b'}}],\
              'a':{{'properties':{{'next':{{'oneOf':[{{'$ref':'#/b'}}]}},'value':{{'type':'{kind}'}}}}}},\
              'b':{{'properties':{{'next':{{'oneOf':[{{'$ref':'#/a'}}]}}}}}}}}"
        )
    };
    check(&[(&ring("integer"), &ring("number"), "", "COMBINED_TYPE_SUBSCHEMAS_CHANGED")]);
}

#[test]
fn a_change_in_a_referenced_schema_is_found() {
    let with_reference = |referenced| {
        parse_with("{'properties':{'home':{'$ref':'place'}}}", &[("place", referenced)]).unwrap()
    };
    assert_eq!(
        backward_codes(&with_reference("{'type':'number'}"), &with_reference("{'type':'integer'}")),
        "TYPE_NARROWED"
    );
}

#[test]
fn a_change_of_schema_type_is_incompatible() {
    let avro = Schema::parse(SchemaType::Avro, r#""string""#, &[]).unwrap();
    let json = Schema::parse(SchemaType::Json, "{}", &[]).unwrap();
    let findings = crate::check(CompatibilityLevel::Full, &json, &[&avro]);
    assert_eq!(findings.len(), 1);
    assert!(findings[0].1.problem.ends_with("from AVRO to JSON"), "{findings:?}");
}

#[test]
fn the_modern_drafts_ignore_a_default_that_is_null_or_beside_a_reference() {
    let closed = |rest: &str| format!("{{MODERN,'type':'object','additionalProperties':false,{rest}}}");
    let optional = closed("'properties':{'a':{}}");
    let required =
        |default: &str| closed(&format!("'properties':{{'a':{{'default':{default}}}}},'required':['a']"));
    check(&[
        (&optional, &required("null"), "REQUIRED_ATTRIBUTE_ADDED", ""),
        (&optional, &required("false"), "", ""),
        (
            &optional,
            &closed("'properties':{'a':{'$ref':'#/$defs/x','default':1}},'required':['a'],'$defs':{'x':{}}"),
            "REQUIRED_ATTRIBUTE_ADDED",
            "",
        ),
        (
            &closed("'properties':{}"),
            &required("null"),
            "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
            "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
        ),
    ]);
}

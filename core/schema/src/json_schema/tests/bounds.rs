//! Tests with schemas that are deeply nested, long, or exponentially expensive. Test threads have 2 MB of
//! stack, which is the most that this crate may need.

use super::{accepts, backward_codes, expand_json, parse_with, schema};
use crate::CompatibilityDirection;
use crate::limits::{DEPTH_MAX, FINDINGS_MAX};

fn join(count: usize, part: impl Fn(usize) -> String) -> String {
    (0..count).map(part).collect::<Vec<_>>().join(",")
}

/// Builds a schema with a chain of `length` definitions. Each definition is `link`, with `NEXT` replaced by a
/// `$ref` to the next one, and the chain ends in the schema `last`.
fn chain(length: usize, link: &str, last: &str) -> String {
    let links =
        join(length, |n| format!("'d{n}':{}", link.replace("NEXT", &format!("{{'$ref':'#/d{}'}}", n + 1))));
    format!("{{'$ref':'#/d0',{links},'d{length}':{last}}}")
}

#[test]
fn the_deepest_schema_and_document_fit_the_stack() {
    let depth = DEPTH_MAX - 1;
    for (keyword, open, close) in [("items", "[", "]"), ("additionalProperties", "{'a':", "}")] {
        let nested = |kind| {
            schema(&format!(
                "{}{{'type':'{kind}'}}{}",
                format!("{{'{keyword}':").repeat(depth),
                "}".repeat(depth)
            ))
        };
        let (integers, numbers) = (nested("integer"), nested("number"));
        assert_eq!(backward_codes(&numbers, &integers), "TYPE_NARROWED");
        assert_eq!(integers.normalized().unwrap().warnings(&numbers), []);
        let document = format!("{}1.5{}", open.repeat(depth), close.repeat(depth));
        assert!(accepts(&numbers, &document) && !accepts(&integers, &document));
    }
}

#[test]
fn a_purely_self_referential_schema_terminates() {
    for text in [
        "{'$ref':'#'}",
        "{'anyOf':[{'$ref':'#'}]}",
        "{'if':{'$ref':'#'}}",
        "{'dependencies':{'a':{'$ref':'#'}}}",
    ] {
        let endless = schema(text);
        assert_eq!(backward_codes(&endless, &endless), "");
        assert_eq!(endless.warnings(&endless), []);
        assert!(
            endless.encode(&expand_json("{'a':1}"), None).unwrap_err().message.contains("levels deep"),
            "{text}"
        );
    }
}

#[test]
fn a_long_chain_of_definitions_is_compared() {
    let [earlier, new] = ["number", "integer"]
        .map(|kind| schema(&chain(5_000, "{'items':NEXT}", &format!("{{'type':'{kind}'}}"))));
    let findings = new.compare(&earlier, CompatibilityDirection::Backward);
    assert_eq!(findings[0].code, "TYPE_NARROWED");
    assert!(findings[0].path.len() < 100);
}

#[test]
fn exponential_schema_is_cheap_to_compare_and_exhausts_the_validation_budget() {
    let link = "{'allOf':[NEXT,{'allOf':[NEXT]}]}";
    let doubling = schema(&chain(60, link, "{}"));
    assert_eq!(backward_codes(&doubling, &doubling), "");
    assert!(doubling.encode("1", None).unwrap_err().message.contains("too many steps"));
}

#[test]
fn long_lists_of_alternatives_are_matched_or_reported_as_too_complex() {
    let list = |first: usize, title: &str| {
        schema(&format!(
            "{{'oneOf':[{}]}}",
            join(2_000 - first, |n| format!("{{'const':{},'title':'{title}'}}", n + first))
        ))
    };
    assert_eq!(backward_codes(&list(1, "a"), &list(0, "a")), "");
    assert_eq!(backward_codes(&list(0, "a"), &list(0, "b")), "");
    assert_eq!(backward_codes(&list(1, "a"), &list(0, "b")), "TOO_COMPLEX");
}

#[test]
fn findings_and_uris_have_limits() {
    let many = schema(&format!("{{'properties':{{{}}}}}", join(500, |n| format!("'p{n}':false"))));
    assert_eq!(
        many.compare(&schema("{'type':'object'}"), CompatibilityDirection::Backward).len(),
        FINDINGS_MAX
    );
    let error = parse_with(&format!("{{'$id':'{}'}}", "a".repeat(3_000)), &[]).unwrap_err();
    assert!(error.message.contains("URI has more than"), "{error}");
}

#[test]
fn a_comparison_charges_its_budget_before_it_runs_a_pattern() {
    let earlier = schema("{'patternProperties':{'[ab]{900}c':{}}}");
    let new = schema(&format!("{{'properties':{{'{}':{{}}}}}}", "a".repeat(1_000_000)));
    assert_eq!(backward_codes(&earlier, &new), "TOO_COMPLEX");
}

//! Tests of parsing JSON schemas: the stored text, error messages and the resolution of `$ref`.

use super::{accepts, parse_with, schema};

#[test]
fn the_stored_text_preserves_order_and_prints_numbers_like_java() {
    let parsed = schema(
        "\u{feff}{ 'z': '\\u00fc\\/',\r\n 'a': [1.50, 1e3, 12.5e-1, 0.0000001, 0.000001, -0, -0.0, 100e-2, 10] }",
    );
    assert_eq!(parsed.text(), r#"{"z":"ü/","a":[1.50,1E+3,1.25,1E-7,0.000001,0,0.0,1.00,10]}"#);
    assert_eq!(schema(parsed.text()).text(), parsed.text());
    assert_eq!(schema(&parsed.pretty()).text(), parsed.text());
}

#[test]
fn normalising_sorts_keys_but_not_arrays() {
    let normalized =
        schema("{'required':['b','a'],'properties':{'b':{'type':'null','title':'t'},'a':true}}").normalized();
    let expected = r#"{"properties":{"a":true,"b":{"title":"t","type":"null"}},"required":["b","a"]}"#;
    assert_eq!(normalized.unwrap().text(), expected);
}

#[test]
fn a_parse_error_reports_the_position_and_the_cause() {
    for (text, expected) in [
        ("{'type':", "line 1, column 9: expected a JSON value"),
        ("[]", "line 1, column 1: a schema is an object or a boolean, and not an array"),
        ("{\n  'type': 'record'}", "line 2, column 11: `type` must be one of string, integer,"),
        ("{'properties':{'a':'string'}}", "column 20: a schema is an object or a boolean"),
        (
            "{'properties':{'a':{'required':true}}}",
            "`required` must be an array of the names of properties, and not true",
        ),
        ("{'maxLength':1.5}", "`maxLength` must be an integer"),
        ("{'maxItems':2147483648}", "`maxItems` must be an integer of at most 2147483647"),
        ("{'multipleOf':0.0}", "`multipleOf` must be greater than zero"),
        ("{'exclusiveMinimum':true}", "unless `$schema` names draft 4"),
        ("{DRAFT4,'exclusiveMinimum':1}", "must be true or false"),
        ("{DRAFT4,'items':true}", "an object or an array in draft 4"),
        ("{'description':null}", "`description` must be a string"),
        ("{'patternProperties':{'*':{}}}", "the pattern `*` is no regular expression"),
        ("{MODERN,'items':[{}]}", "under `prefixItems`"),
        ("{MODERN,'$defs':{'unused':{'type':'x'}}}", "`type` must be"),
        ("{'$ref':'#/definitions/a'}", "column 9: the `$ref` to `#/definitions/a` points at nothing"),
        ("{'$ref':'#/definitions/a','$defs':{'a':{}}}", "points at nothing"),
        ("{'$ref':'https://x.test/a.json#/b'}", "add a reference with the name `https://x.test/a.json`"),
    ] {
        let message = parse_with(text, &[]).expect_err(text).to_string();
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn keywords_that_a_draft_ignores_are_not_validated() {
    for text in [
        "true",
        "{'definitions':{'unused':{'type':'x'}}}",
        "{'$ref':'#/definitions/a','type':'x','definitions':{'a':{}}}",
        "{DRAFT4,'contains':1,'propertyNames':1,'if':1}",
        "{MODERN,'dependencies':1,'additionalItems':1,'maxLength':2.0}",
        "{'$schema':'https://x.test/own','properties':{'$id':'stray'}}",
        "{'$ref':'http://json-schema.org/draft-07/schema#'}",
    ] {
        schema(text);
    }
}

#[test]
fn every_form_of_ref_resolves() {
    let check = |text: &str, references: &[(&str, &str)]| {
        let schema = parse_with(text, references).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert!(accepts(&schema, "null") && !accepts(&schema, "1"), "{text}");
    };
    let null = "{'type':'null'}";
    for text in [
        "{'$ref':'#/definitions/a~1b%20~0','definitions':{'a/b ~':{'type':'null'}}}",
        "{'$ref':'#/$defs/a','definitions':{'a':{'type':'null'}}}",
        "{'$ref':'#/x/1','x':[{},{'type':'null'}]}",
        "{'$ref':'#a','definitions':{'x':{'$id':'#a','type':'null'}}}",
        "{DRAFT4,'$ref':'#a','definitions':{'x':{'id':'#a','type':'null'}}}",
        "{MODERN,'$ref':'#a','$defs':{'x':{'$anchor':'a','type':'null'}}}",
        "{'$id':'https://x.test/r','allOf':[{'$ref':'https://x.test/r#/x'}],'x':{'type':'null'}}",
        "{MODERN,'$ref':'in','$defs':{'a':{},'x':{'$id':'in','$ref':'#/$defs/a','$defs':{'a':{'type':'null'}}}}}",
    ] {
        check(text, &[]);
    }
    check("{'$ref':'./a.json'}", &[("a.json", null)]);
    check("{'$ref':'urn:a'}", &[("urn:a", null)]);
    check("{'$id':'https://x.test/s/r.json','$ref':'a.json'}", &[("https://x.test/s/a.json", null)]);
    check("{'$id':'https://x.test/s/r.json','$ref':'https://x.test/s/a.json'}", &[("a.json", null)]);
    check(
        "{'$ref':'s/a.json#/x'}",
        &[("s/b.json", null), ("s/a.json", "{'x':{'$ref':'#/y'},'y':{'$ref':'b.json'}}")],
    );
    check("{'$id':'same','$ref':'a','y':{}}", &[("a", "{'$id':'same','$ref':'#/y','y':{'type':'null'}}")]);
}

#[test]
fn an_error_in_a_reference_names_the_reference() {
    let error = parse_with("{'$ref':'a.json'}", &[("a.json", "{'type':1}")]).unwrap_err();
    assert!(error.to_string().starts_with("in the reference `a.json`: line 1, column 9:"), "{error}");
}

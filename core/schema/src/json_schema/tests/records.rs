//! Tests of decoding JSON records, and of validating records against a JSON schema when encoding them.

use super::{accepts, expand_json, schema};

#[test]
fn a_record_is_printed_on_one_line_in_its_original_key_order() {
    let any = schema("{}");
    let text = expand_json("{ 'z': 1.50,\n 'a': ['\\u00fc\\n', 12345678901234567890123] }");
    let line = r#"{"z":1.50,"a":["ü\n",12345678901234567890123]}"#;
    assert_eq!(any.decode(text.as_bytes()).unwrap(), line);
    assert_eq!(any.encode(&text, None).unwrap(), line.as_bytes());
    for payload in [&b""[..], b"{} {}", b"\"\xff\""] {
        assert!(any.decode(payload).unwrap_err().message.starts_with("the record is not JSON"));
    }
    assert!(any.encode("1", Some("Ride")).is_err());
}

#[test]
fn each_keyword_accepts_valid_and_rejects_invalid_documents() {
    for (text, accepted, rejected) in [
        ("{'type':'integer'}", "1.0", "1.5"),
        ("{'type':['boolean','null']}", "null", "0"),
        ("{'maxLength':1}", "12", "'ab'"),
        ("{'minLength':2,'maxLength':2}", "'ü😀'", "'😀'"),
        ("{'pattern':'^\\\\d+$'}", "'12'", "'1a'"),
        ("{'maximum':9223372036854775807}", "9223372036854775807", "9223372036854775808"),
        ("{'exclusiveMinimum':0}", "1e-30", "-0"),
        ("{DRAFT4,'maximum':1,'exclusiveMaximum':true}", "0.9", "1"),
        ("{'multipleOf':0.01}", "19.99", "19.999"),
        ("{'enum':[{'a':1,'b':2}]}", "{'b':2.0,'a':1}", "{'a':1}"),
        ("{'uniqueItems':true,'additionalItems':false}", "[1,'1']", "[1,1.0]"),
        ("{'items':[{}],'additionalItems':false}", "[1]", "[1,2]"),
        ("{MODERN,'prefixItems':[{}],'items':{'type':'null'}}", "[1,null]", "[1,2]"),
        ("{'contains':{'const':1}}", "[2,1]", "[2]"),
        ("{MODERN,'contains':{'const':1},'minContains':0,'maxContains':1}", "[]", "[1,1]"),
        (
            "{'patternProperties':{'^a':{'type':'null'}},'additionalProperties':false}",
            "{'ab':null}",
            "{'b':null}",
        ),
        ("{'properties':{'a':{}},'patternProperties':{'a':{'type':'null'}}}", "{'a':null}", "{'a':1}"),
        ("{'propertyNames':{'maxLength':1},'minProperties':1}", "{'a':1}", "{'ab':1}"),
        ("{'dependencies':{'a':['b']}}", "{'b':1}", "{'a':1}"),
        ("{'dependencies':{'a':{'maxProperties':1}}}", "{'b':1,'c':1}", "{'a':1,'c':1}"),
        ("{'oneOf':[{'type':'integer'},{'minimum':2}]}", "1", "2"),
        ("{MODERN,'oneOf':[{'type':'string','const':'a'},{'type':'null'}]}", "'a'", "'b'"),
        ("{'not':{'type':'null'}}", "1", "null"),
        ("{'if':{'minimum':5},'then':{'multipleOf':2},'else':{'const':1}}", "6", "4"),
        ("{MODERN,'$ref':'#/a','maximum':1,'a':{'minimum':1}}", "1", "2"),
        ("{'$ref':'#/a','maximum':1,'a':{'minimum':1}}", "2", "0"),
        (
            "{MODERN,'allOf':[{'properties':{'a':{}}}],'unevaluatedProperties':false}",
            "{'a':1}",
            "{'a':1,'b':1}",
        ),
        ("{MODERN,'prefixItems':[{}],'unevaluatedItems':{'type':'null'}}", "[1,null]", "[1,1]"),
    ] {
        let schema = schema(text);
        assert!(accepts(&schema, accepted), "{text} must accept {accepted}");
        assert!(!accepts(&schema, rejected), "{text} must reject {rejected}");
    }
}

#[test]
fn a_validation_error_names_the_field() {
    let pay = "{'oneOf':[{'properties':{'by':{'const':'cash'}}},{'properties':{'by':{'const':'card'}},'required':['number']}]}";
    let stop = "{'type':['object','null'],'properties':{'city':{'type':['string','null']}},'additionalProperties':false}";
    let ride = schema(&format!("{{'properties':{{'pay':{pay},'stops':{{'items':{stop}}}}}}}"));
    for (document, expected) in [
        ("{'stops':[null,{'city':1}]}", "field `stops[1].city`: expected a string or null, but found 1"),
        (
            "{'stops':[{'town':1}]}",
            "field `stops[0].town`: the schema does not list it, and allows no others",
        ),
        (
            "{'pay':{'by':'card'}}",
            "field `pay.number`: it is required, but missing (in the closest of several alternatives)",
        ),
    ] {
        assert_eq!(ride.encode(&expand_json(document), None).unwrap_err().to_string(), expected);
    }
}

#[test]
fn a_record_that_cannot_be_validated_is_not_encoded() {
    let error = schema("{'not':{'pattern':'a(?=b)'}}").encode("\"ab\"", None).unwrap_err();
    assert!(error.message.contains("cannot be checked"), "{error}");
}

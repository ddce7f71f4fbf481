//! Tests that JSON is parsed and printed the way Jackson does it.

use highwater_schema::json::{self, SyntaxExtensions, java_double, java_float};
use highwater_schema::limits::DEPTH_MAX;

#[test]
fn keys_keep_their_order_and_numbers_their_spelling() {
    let parsed =
        json::parse("\u{feff} { \"b\": [1.50, -0, 1e3], \"a\": {}, \"b\": [1.50, 2], \"c\": null }").unwrap();
    assert_eq!(parsed.to_string(), r#"{"b":[1.50,2],"a":{},"c":null}"#);
    assert_eq!(parsed.pretty(), "{\n  \"b\": [\n    1.50,\n    2\n  ],\n  \"a\": {},\n  \"c\": null\n}");
}

#[test]
fn a_large_object_finds_and_replaces_every_key() {
    let members =
        |value: usize| (0..40).rev().map(|key| format!("\"k{key}\":{value}")).collect::<Vec<_>>().join(",");
    let parsed = json::parse(&format!("{{{},{}}}", members(1), members(2))).unwrap();
    assert_eq!(parsed.to_string(), format!("{{{}}}", members(2)));
}

#[test]
fn only_required_characters_are_escaped() {
    let parsed = json::parse(r#""\u00e9\/\ud83d\ude00\u001f\u0008\"\\""#).unwrap();
    assert_eq!(parsed.to_string(), r#""é/😀\u001F\b\"\\""#);
}

#[test]
fn an_error_names_line_column_and_cause() {
    for (text, error) in [
        ("", "line 1, column 1: expected a JSON value, but the text ends"),
        ("{\n \"é\": 1,\n}", "line 2, column 8: JSON allows no comma before `}`"),
        ("{'a': 1}", "line 1, column 2: expected a key in double quotes, but found '\\''"),
        ("[1 2]", "line 1, column 4: expected `,` or `]`, but found '2'"),
        ("01", "line 1, column 1: the number has a leading zero or lacks a digit"),
        ("\"\\ud83d\"", "line 1, column 2: the escape is half of a surrogate pair"),
        ("1 // one", "line 1, column 3: expected the end of the text, but found '/'"),
    ] {
        assert_eq!(json::parse(text).unwrap_err().to_string(), error);
    }
    assert!(
        json::parse_with(
            "/* a */ 1 // b",
            SyntaxExtensions { comments: true, ..SyntaxExtensions::default() }
        )
        .is_ok()
    );
    assert!(
        json::parse_with("1 }", SyntaxExtensions { trailing_text: true, ..SyntaxExtensions::default() })
            .is_ok()
    );
}

#[test]
fn nesting_has_a_limit() {
    let nested = |depth: usize| "{\"a\":".repeat(depth) + "1" + &"}".repeat(depth);
    assert_eq!(json::parse(&nested(DEPTH_MAX)).unwrap().to_string(), nested(DEPTH_MAX));
    assert!(json::parse(&nested(DEPTH_MAX + 1)).unwrap_err().message.contains("levels deep"));
}

#[test]
fn floating_numbers_are_spelled_as_in_java() {
    let doubles =
        [0.0, -0.0, 100.0, 0.001, 0.00099, 1234567.125, 1e7, -1.25e300, 5e-324, f64::NEG_INFINITY, f64::NAN];
    let expected = "0.0 -0.0 100.0 0.001 9.9E-4 1234567.125 1.0E7 -1.25E300 4.9E-324 -Infinity NaN";
    assert_eq!(doubles.map(java_double).join(" "), expected);
    assert_eq!(java_float(0.1), "0.1");
}

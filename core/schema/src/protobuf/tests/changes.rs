//! Tests of the compatibility findings and warnings for changes to Protobuf schemas.

use super::{parse, proto3, schema};
use crate::{CompatibilityFinding, CompatibilityLevel, Schema, check};

/// Builds a schema with one message `M` that contains `members`. The schema is proto2 if `members` starts with
/// `2:`, and proto3 otherwise.
fn message(members: &str) -> Schema {
    match members.strip_prefix("2:") {
        Some(members) => schema(&format!("message M {{ {members} }}")),
        None => proto3(&format!("message M {{ {members} }}")),
    }
}

fn summary(findings: &[CompatibilityFinding]) -> String {
    findings.iter().map(|finding| format!("{} {}", finding.code, finding.path)).collect::<Vec<_>>().join(", ")
}

#[test]
fn changes_that_break_in_both_directions() {
    for (first, second, expected) in [
        ("fixed32 a = 1;", "float a = 1;", "FIELD_SCALAR_KIND_CHANGED M.a"),
        ("uint64 a = 1;", "sint64 a = 1;", "FIELD_SCALAR_KIND_CHANGED M.a"),
        ("bytes a = 1;", "M a = 1;", "FIELD_KIND_CHANGED M.a"),
        ("repeated M a = 1;", "map<bool, M> a = 1;", "FIELD_KIND_CHANGED M.a"),
        ("map<bool, M> a = 1;", "map<bool, bool> a = 1;", "FIELD_KIND_CHANGED M.a"),
        ("map<bool, M> a = 1;", "map<string, M> a = 1;", "FIELD_SCALAR_KIND_CHANGED M.a"),
        ("M a = 1;", "google.type.Date a = 1;", "FIELD_NAMED_TYPE_CHANGED M.a"),
        ("optional double a = 1;", "repeated double a = 1;", "FIELD_NUMERIC_LABEL_CHANGED M.a"),
        ("oneof o { bool a = 1; }", "oneof o { string a = 1; }", "FIELD_SCALAR_KIND_CHANGED M.a"),
        ("message N { bool a = 1; }", "message N { string a = 1; }", "FIELD_SCALAR_KIND_CHANGED M.N.a"),
    ] {
        let [first, second] = [first, second].map(message);
        assert_eq!(summary(&first.check_backward(&second)), expected);
        assert_eq!(summary(&second.check_backward(&first)), expected);
        assert_eq!(
            check(CompatibilityLevel::Full, &first, &[&second]).len(),
            1,
            "FULL must report the change once: {expected}"
        );
        assert_eq!(first.warnings(&second), [], "a rejected change needs no warning");
    }
}

#[test]
fn changes_whose_findings_depend_on_the_direction() {
    for (old, new, backward, forward) in [
        ("message N {}", "", "MESSAGE_REMOVED M.N", ""),
        ("enum E { A = 0; } map<bool, bool> a = 1;", "", "", ""),
        ("2:", "2:required bool a = 1;", "REQUIRED_FIELD_ADDED M.a", "REQUIRED_FIELD_REMOVED M.a"),
        ("oneof o { bool a = 1; bool b = 2; }", "oneof o { bool a = 1; }", "ONEOF_FIELD_REMOVED M.b", ""),
        ("oneof o { bool a = 1; }", "", "", ""),
        ("bool a = 1;", "oneof o { bool a = 1; bool b = 2; }", "", ""),
        (
            "bool a = 1; bool b = 2;",
            "oneof o { bool a = 1; bool b = 2; }",
            "MULTIPLE_FIELDS_MOVED_TO_ONEOF M.o",
            "",
        ),
        (
            "bool a = 1; oneof o { bool b = 2; }",
            "oneof o { bool a = 1; bool b = 2; }",
            "FIELD_MOVED_TO_EXISTING_ONEOF M.o",
            "ONEOF_FIELD_REMOVED M.a",
        ),
    ] {
        let [old, new] = [old, new].map(message);
        assert_eq!(summary(&new.check_backward(&old)), backward);
        assert_eq!(summary(&new.check_forward(&old)), forward);
    }
}

#[test]
fn findings_describe_the_change_from_the_old_to_the_new_schema() {
    let first_message = |findings: Vec<CompatibilityFinding>| findings[0].to_string();
    let [old, new] = ["int32 tip = 1;", "string bonus = 1;"].map(message);
    let expected = "the field `M.bonus` (number 1) changes from int32 to string, which is written differently: \
                    keep int32, or give the field a new number and reserve 1";
    assert_eq!(first_message(new.check_backward(&old)), expected);
    assert_eq!(first_message(new.check_forward(&old)), expected);
    let [without, with] = ["", "message N {}"].map(message);
    assert!(first_message(without.check_backward(&with)).starts_with("the message `M.N` is removed"));
    assert!(first_message(with.check_forward(&without)).starts_with("the message `M.N` is new"));
    let [old, new] = ["package a; message M {}", "package b; message M {}"].map(proto3);
    assert!(first_message(new.check_forward(&old)).starts_with("the package changes from `a` to `b`"));
}

#[test]
fn imported_messages_are_compared_only_if_reachable_through_fields() {
    let importing = |imported: &str| {
        let text = "syntax = 'proto3'; import 'i'; message M { map<string, A> a = 1; }";
        parse(text, &[("i", &format!("syntax = 'proto3'; message A {{ B b = 1; }} {imported}"))]).unwrap()
    };
    let old = importing("message B { A a = 1; int64 n = 2; } message Unused {}");
    let narrowed = importing("message B { A a = 1; int32 n = 2; }");
    assert_eq!(narrowed.check_backward(&old), []);
    assert_eq!(summary(&narrowed.warnings(&old)), "FIELD_NARROWED B.n");
    assert_eq!(
        summary(&importing("message B { string n = 2; }").check_backward(&old)),
        "FIELD_SCALAR_KIND_CHANGED B.n"
    );
}

#[test]
fn a_long_chain_of_imported_messages_is_compared_to_its_end() {
    let chain = |last: &str| {
        let links: String =
            (0..5_000).map(|n| format!("message C{n} {{ C{0} a = 1; C{0} b = 2; }}", n + 1)).collect();
        let imported = format!("syntax = 'proto3'; {links} message C5000 {{ {last} z = 1; }}");
        parse("syntax = 'proto3'; message M { C0 c = 1; }", &[("i", &imported)]).unwrap()
    };
    assert_eq!(summary(&chain("bool").check_backward(&chain("bytes"))), "FIELD_SCALAR_KIND_CHANGED C5000.z");
}

#[test]
fn compatible_changes_that_corrupt_data_cause_warnings() {
    for (old, new, expected) in [
        ("int32 a = 1;", "int64 a = 1; string b = 2; message N {}", ""),
        ("bool a = 1; string b = 2; bool c = 3;", "uint32 a = 1; bytes b = 2;", ""),
        ("enum E { A = 0; } E a = 1;", "enum E { A = 0; B = 1; } uint32 a = 1;", ""),
        ("bool a = 1;", "bool a = 2;", "FIELD_NUMBER_CHANGED M.a"),
        ("bool a = 1;", "bool b = 1;", "FIELD_NAME_CHANGED M.b"),
        ("reserved 1 to 3;", "bool a = 3;", "RESERVED_NUMBER_USED M.a"),
        ("int64 a = 1;", "int32 a = 1;", "FIELD_NARROWED M.a"),
        ("uint32 a = 1;", "int32 a = 1;", "FIELD_NARROWED M.a"),
        ("int32 a = 1;", "bool a = 1;", "FIELD_NARROWED M.a"),
        ("map<sint64, M> a = 1;", "map<sint32, M> a = 1;", "FIELD_NARROWED M.a"),
        ("int32 a = 1;", "uint64 a = 1;", "FIELD_SIGN_LOST M.a"),
        ("bytes a = 1;", "string a = 1;", "FIELD_BYTES_TO_STRING M.a"),
        ("int32 a = 1;", "repeated int32 a = 1;", "FIELD_NOW_REPEATED M.a"),
        ("repeated int32 a = 1;", "int32 a = 1;", "FIELD_NO_LONGER_REPEATED M.a"),
        ("optional int32 a = 1;", "int32 a = 1;", "FIELD_PRESENCE_LOST M.a"),
        ("2:optional string a = 1;", "2:required string a = 1;", "FIELD_NOW_REQUIRED M.a"),
        ("2:required string a = 1;", "2:optional string a = 1;", "FIELD_NO_LONGER_REQUIRED M.a"),
        ("2:optional int32 a = 1 [default = 1];", "2:optional int32 a = 1;", "FIELD_DEFAULT_CHANGED M.a"),
        ("int32 a = 1;", "oneof o { string a = 1; }", "FIELD_TYPE_CHANGED M.a"),
        (
            "2:optional M a = 1;",
            "2:optional M a = 1 [features = { message_encoding: DELIMITED }];",
            "FIELD_TYPE_CHANGED M.a",
        ),
        ("2:optional group A = 1 {}", "2:optional bool a = 1;", "FIELD_TYPE_CHANGED M.a"),
        (
            "oneof o { bool a = 1; } oneof p { bool b = 2; }",
            "oneof o { bool a = 1; bool b = 2; }",
            "ONEOFS_JOINED M.o",
        ),
        ("enum E { A = 0; B = 1; }", "enum E { A = 0; C = 1; B = 2; }", "ENUM_CONST_NUMBER_CHANGED M.E.B"),
        ("enum E { A = 0; B = 1; }", "enum E { A = 0; C = 1; }", "ENUM_CONST_CHANGED M.E.B"),
        ("enum E { A = 0; B = 1; }", "enum E { A = 0; }", "ENUM_CONST_REMOVED M.E.B"),
        ("message A {} message B {}", "message C {} message A {} message B {}", "MESSAGE_MOVED M.A"),
    ] {
        let [old, new] = [old, new].map(message);
        assert_eq!(new.check_backward(&old), [], "{}", new.text());
        assert_eq!(summary(&new.warnings(&old)), expected, "{}", new.text());
    }
}

//! Tests the limits on Avro input that is deeply nested, very wide, or expands exponentially. A test thread has
//! a 2 MB stack.

use highwater_schema::limits::{AVRO_VALUE_DEPTH_MAX, DEPTH_MAX};
use highwater_schema::{Schema, SchemaType};

use super::{parse, quoted, record, record_with_field};

/// Returns the schema text of a union of `count` records, `R0`, `R1` and so on. `fields` maps a record's number
/// to the text of its fields.
fn union_of_records(count: usize, fields: impl Fn(usize) -> String) -> String {
    let record = |number| format!("{{'type':'record','name':'R{number}','fields':[{}]}}", fields(number));
    format!("[{}]", (0..count).map(record).collect::<Vec<_>>().join(","))
}

fn parse_error(text: &str) -> String {
    Schema::parse(SchemaType::Avro, &quoted(text), &[]).unwrap_err().message
}

#[test]
fn all_operations_work_at_the_maximum_schema_depth() {
    let depth = DEPTH_MAX - 1;
    let nested = |leaf: &str| parse(&("{'type':'array','items':".repeat(depth) + leaf + &"}".repeat(depth)));
    let (longs, doubles) = (nested("'long'"), nested("'double'"));
    assert_eq!(doubles.check_backward(&longs), []);
    assert_eq!(longs.check_backward(&doubles)[0].code, "TYPE_MISMATCH");
    assert_eq!(doubles.warnings(&longs)[0].code, "PRECISION_LOST");
    assert_eq!(parse(&longs.pretty()).normalized().unwrap().text(), longs.text());
    let value = "[".repeat(AVRO_VALUE_DEPTH_MAX) + &"]".repeat(AVRO_VALUE_DEPTH_MAX);
    assert_eq!(longs.decode(&longs.encode(&value, None).unwrap()).unwrap(), value);
}

#[test]
fn a_chain_of_forward_references_hits_the_depth_limit() {
    let chain =
        union_of_records(2_000, |number| format!("{{'name':'a','type':'R{}'}}", (number + 1) % 2_000));
    assert!(parse_error(&chain).contains("levels deep"));
}

#[test]
fn a_comparison_that_goes_too_deep_is_a_finding() {
    // Aliases make every record match every other, so comparing rings of 23 and 29 records revisits a pair only
    // after 667 levels.
    let ring = |count: usize| {
        let aliases: Vec<_> = (0..29).map(|number| format!("'R{number}'")).collect();
        let ring =
            union_of_records(count, |number| format!("{{'name':'a','type':'R{}'}}", (number + 1) % count));
        parse(&ring.replace("'fields'", &format!("'aliases':[{}],'fields'", aliases.join(","))))
    };
    assert_eq!(ring(23).check_backward(&ring(29))[0].code, "TOO_COMPLEX");
    assert_eq!(ring(23).warnings(&ring(29)).last().unwrap().code, "TOO_COMPLEX");
}

#[test]
fn hundreds_of_event_types_are_compared() {
    let fields: Vec<_> =
        (0..10).map(|number| format!("{{'name':'f{number}','type':['null','string']}}")).collect();
    let events = |count| parse(&union_of_records(count, |_| fields.join(",")));
    assert_eq!(events(301).check_backward(&events(300)), []);
}

#[test]
fn a_linked_list_has_a_maximum_length() {
    let list = parse(&record_with_field("['null','R']"));
    let bytes = |length: usize| [vec![2; length - 1], vec![0]].concat();
    assert_eq!(
        list.encode(&list.decode(&bytes(AVRO_VALUE_DEPTH_MAX)).unwrap(), None).unwrap(),
        bytes(AVRO_VALUE_DEPTH_MAX)
    );
    assert!(list.decode(&bytes(100_000)).unwrap_err().message.contains("levels deep"));
}

#[test]
fn a_record_that_always_contains_itself_has_no_value() {
    let endless = parse(&record("{'name':'a','type':['R'],'default':{}}"));
    assert!(endless.decode(&[0; 1_000]).unwrap_err().message.contains("levels deep"));
    assert!(endless.encode("{}", None).unwrap_err().message.contains("levels deep"));
    assert!(endless.validate().unwrap_err().message.contains("levels deep"));
}

#[test]
fn zero_byte_values_cannot_exhaust_memory() {
    let nulls = parse("{'type':'array','items':'null'}");
    assert!(nulls.decode(b"\xfe\xff\xff\xff\xff\xff\xff\xff\x7f\0").unwrap_err().message.contains("as JSON"));

    let doubling = parse(&union_of_records(60, |number| match number.checked_sub(1) {
        Some(half) => format!(
            "{{'name':'a','type':'R{half}','default':{{}}}},{{'name':'b','type':'R{half}','default':{{}}}}"
        ),
        None => String::new(),
    }));
    assert_eq!(doubling.check_backward(&doubling), []);
    assert!(doubling.decode(&[2 * 59]).unwrap_err().message.contains("as JSON"));
    assert!(doubling.encode("{}", Some("R59")).unwrap_err().message.contains("too many steps"));
}

#[test]
fn union_branch_search_has_a_step_limit() {
    let twins = parse(&union_of_records(2, |_| "{'name':'a','type':['R0','R1']}".to_owned()));
    let value = "{\"a\":".repeat(60) + "1" + &"}".repeat(60);
    assert!(twins.encode(&value, None).unwrap_err().message.contains("too many steps"));
}

#[test]
fn an_overlong_namespace_is_rejected() {
    assert!(
        parse_error(&format!("{{'type':'fixed','size':1,'name':'{}.F'}}", "n".repeat(2_000)))
            .contains("longer than")
    );
}

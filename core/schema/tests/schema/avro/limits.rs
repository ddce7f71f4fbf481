//! Tests the limits on Avro input that is deeply nested, very wide, or expands exponentially. A test thread has
//! a 2 MB stack.

use highwater_schema::limits::{AVRO_VALUE_DEPTH_MAX, DEPTH_MAX};
use highwater_schema::{Kind, Schema};

use super::{holding, parse, quoted, record};

/// Returns the schema text of a union of `count` records, `R0`, `R1` and so on. `fields` maps a record's number
/// to the text of its fields.
fn records(count: usize, fields: impl Fn(usize) -> String) -> String {
    let record = |number| format!("{{'type':'record','name':'R{number}','fields':[{}]}}", fields(number));
    format!("[{}]", (0..count).map(record).collect::<Vec<_>>().join(","))
}

fn refusal(text: &str) -> String {
    Schema::parse(Kind::Avro, &quoted(text), &[]).unwrap_err().message
}

#[test]
fn the_deepest_schema_works_in_every_way() {
    let depth = DEPTH_MAX - 1;
    let nested = |leaf: &str| parse(&("{'type':'array','items':".repeat(depth) + leaf + &"}".repeat(depth)));
    let (longs, doubles) = (nested("'long'"), nested("'double'"));
    assert_eq!(doubles.reads(&longs), []);
    assert_eq!(longs.reads(&doubles)[0].code, "TYPE_MISMATCH");
    assert_eq!(doubles.warnings(&longs)[0].code, "PRECISION_LOST");
    assert_eq!(parse(&longs.pretty()).normalized().unwrap().text(), longs.text());
    let value = "[".repeat(AVRO_VALUE_DEPTH_MAX) + &"]".repeat(AVRO_VALUE_DEPTH_MAX);
    assert_eq!(longs.decode(&longs.encode(&value, None).unwrap()).unwrap(), value);
}

#[test]
fn a_chain_of_forward_references_cannot_nest_without_end() {
    let chain = records(2_000, |number| format!("{{'name':'a','type':'R{}'}}", (number + 1) % 2_000));
    assert!(refusal(&chain).contains("levels deep"));
}

#[test]
fn a_comparison_that_goes_too_deep_is_a_finding() {
    // Aliases make every record match every other, so comparing rings of 23 and 29 records revisits a pair only
    // after 667 levels.
    let ring = |count: usize| {
        let aliases: Vec<_> = (0..29).map(|number| format!("'R{number}'")).collect();
        let ring = records(count, |number| format!("{{'name':'a','type':'R{}'}}", (number + 1) % count));
        parse(&ring.replace("'fields'", &format!("'aliases':[{}],'fields'", aliases.join(","))))
    };
    assert_eq!(ring(23).reads(&ring(29))[0].code, "TOO_COMPLEX");
    assert_eq!(ring(23).warnings(&ring(29)).last().unwrap().code, "TOO_COMPLEX");
}

#[test]
fn hundreds_of_event_types_are_compared() {
    let fields: Vec<_> =
        (0..10).map(|number| format!("{{'name':'f{number}','type':['null','string']}}")).collect();
    let events = |count| parse(&records(count, |_| fields.join(",")));
    assert_eq!(events(301).reads(&events(300)), []);
}

#[test]
fn a_linked_list_has_a_greatest_length() {
    let list = parse(&holding("['null','R']"));
    let bytes = |length: usize| [vec![2; length - 1], vec![0]].concat();
    assert_eq!(
        list.encode(&list.decode(&bytes(AVRO_VALUE_DEPTH_MAX)).unwrap(), None).unwrap(),
        bytes(AVRO_VALUE_DEPTH_MAX)
    );
    assert!(list.decode(&bytes(100_000)).unwrap_err().message.contains("levels deep"));
}

#[test]
fn a_record_that_holds_itself_has_no_value() {
    let endless = parse(&record("{'name':'a','type':['R'],'default':{}}"));
    assert!(endless.decode(&[0; 1_000]).unwrap_err().message.contains("levels deep"));
    assert!(endless.encode("{}", None).unwrap_err().message.contains("levels deep"));
    assert!(endless.validate().unwrap_err().message.contains("levels deep"));
}

#[test]
fn values_of_no_bytes_cannot_fill_the_memory() {
    let nulls = parse("{'type':'array','items':'null'}");
    assert!(nulls.decode(b"\xfe\xff\xff\xff\xff\xff\xff\xff\x7f\0").unwrap_err().message.contains("as JSON"));

    let doubling = parse(&records(60, |number| match number.checked_sub(1) {
        Some(half) => format!(
            "{{'name':'a','type':'R{half}','default':{{}}}},{{'name':'b','type':'R{half}','default':{{}}}}"
        ),
        None => String::new(),
    }));
    assert_eq!(doubling.reads(&doubling), []);
    assert!(doubling.decode(&[2 * 59]).unwrap_err().message.contains("as JSON"));
    assert!(doubling.encode("{}", Some("R59")).unwrap_err().message.contains("too many steps"));
}

#[test]
fn trying_the_branches_of_unions_has_an_end() {
    let twins = parse(&records(2, |_| "{'name':'a','type':['R0','R1']}".to_owned()));
    let value = "{\"a\":".repeat(60) + "1" + &"}".repeat(60);
    assert!(twins.encode(&value, None).unwrap_err().message.contains("too many steps"));
}

#[test]
fn a_long_namespace_is_not_repeated_without_end() {
    assert!(
        refusal(&format!("{{'type':'fixed','size':1,'name':'{}.F'}}", "n".repeat(2_000)))
            .contains("longer than")
    );
}

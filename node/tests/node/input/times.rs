//! Timestamps and offsets as positions, including those outside the log.

use super::harness::Broker;
use std::time::{Duration, SystemTime};

fn now_seconds() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("it is after 1970").as_secs()
}

fn with_records(input: &[u8]) -> Broker {
    let broker = Broker::start();
    broker.run("topic create t").ok();
    broker.run_with("produce t", input).ok();
    broker
}

#[test]
fn reading_begins_at_a_time_in_seconds() {
    let broker = with_records(b"1\n2\n3\n");
    let hour = Duration::from_secs(3600).as_secs();
    let read = broker.run(&format!("consume t --from @{}", now_seconds() - hour));
    assert_eq!((read.ok(), read.err.as_str()), ("1\n2\n3\n", ""));
    let read = broker.run(&format!("consume t --from @{}", now_seconds() + hour));
    assert_eq!(read.ok(), "");
    read.assert_exit(0, &["there is no record from 2"]);
    assert_eq!(broker.run_words(&["consume", "t", "--from", "1h ago"], b"").ok(), "1\n2\n3\n");
    assert_eq!(broker.run("consume t --from -2").ok(), "2\n3\n");
}

#[test]
fn an_out_of_range_offset_is_reported() {
    let broker = with_records(b"1\n2\n3\n");
    let read = broker.run("consume t --from 400");
    assert_eq!(read.ok(), "");
    read.assert_exit(0, &["offset 400 is outside of the log: t-0 has 0 to 3"]);
    broker.run("consume t --from 1763840000").assert_exit(0, &["a time is @1763840000"]);
    let reset = "group reset-offsets g --topic t";
    broker
        .run(&format!("{reset} --to-offset 400"))
        .assert_exit(0, &["offset 400", "the nearest is 3", "--execute"]);
    let json = broker.run(&format!("{reset} --to-offset 400 --json")).json();
    assert_eq!(
        (&json["partitions"][0]["new_offset"], &json["partitions"][0]["outside_offset"]),
        (&3.into(), &400.into())
    );
    broker.run(&format!("{reset} --to-datetime 2100-01-01")).assert_exit(0, &["no record from 2100-01-01"]);
}

#[test]
fn reset_offsets_matches_kafkas_tool() {
    let broker = with_records(b"1\n2\n3\n");
    let new_offset = |flags: &str| {
        let reset = broker.run(&format!("group reset-offsets g {flags} --execute --json")).json();
        reset["partitions"][0]["new_offset"].as_i64()
    };
    assert_eq!(new_offset("--topic t --by-duration PT1H"), Some(0));
    let file = broker.file("offsets.csv", "\u{feff}topic;partition;offset\r\nt;0;2\r\n".as_bytes());
    assert_eq!(new_offset(&format!("--from-file {file}")), Some(2));
    assert_eq!(new_offset("--all-topics --to-current"), Some(2));
    let listed = broker.run("group list --json").json();
    assert_eq!((&listed["groups"][0]["group"], &listed["groups"][0]["lag"]), (&"g".into(), &1.into()));
    let wrong = broker.file("wrong.csv", b"t;0\n");
    broker.run(&format!("group reset-offsets g --from-file {wrong}")).assert_exit(2, &["wrong.csv: line 1"]);
}

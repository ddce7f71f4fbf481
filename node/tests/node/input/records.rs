//! How `produce` and `cluster reassign` parse input files.

use super::harness::Broker;

fn values(broker: &Broker, topic: &str) -> Vec<(serde_json::Value, serde_json::Value)> {
    let read = broker.run(&format!("consume {topic} --json"));
    let lines = read.ok().lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    lines.map(|record| (record["key"].clone(), record["value"].clone())).collect()
}

#[test]
fn a_file_has_the_same_records_in_every_encoding() {
    let broker = Broker::start();
    let text = "bike-1:\nbike-2:{\"at\":\"Łódź\"}\n";
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let expect = [("bike-1".into(), serde_json::Value::Null), ("bike-2".into(), "{\"at\":\"Łódź\"}".into())];
    for (topic, bytes) in [
        ("plain", text.as_bytes().to_vec()),
        ("notepad", format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes()),
        ("powershell", utf16),
    ] {
        broker.run(&format!("topic create {topic}")).ok();
        let file = broker.file(topic, &bytes);
        broker.run(&format!("produce {topic} -K : -Z --file {file}")).ok();
        assert_eq!(values(&broker, topic), expect, "{topic}");
    }
    let unmarked: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    broker.run_with("produce plain", &unmarked).assert_exit(1, &["UTF-16LE", "iconv"]);
    assert_eq!(values(&broker, "plain").len(), 2, "nothing of it was sent");
}

#[test]
fn raw_mode_and_custom_delimiters_preserve_bytes() {
    let broker = Broker::start();
    broker.run("topic create t").ok();
    broker.run_with("produce t -D \\x1e", b"\xef\xbb\xbfa\r\n\x1eb").ok();
    broker.run_with("produce t --raw", b"c\r\n").ok();
    let expect = ["\u{feff}a\r\n", "b", "c\r\n"];
    let read: Vec<_> = values(&broker, "t").into_iter().map(|(_, value)| value).collect();
    assert_eq!(read, expect);
    broker
        .run_with("produce t -K :", b"a:1\n\nb\n")
        .assert_exit(0, &["1 empty record was sent", "1 line has no key separator"]);
    broker.run_with("produce t", b"a\rb").assert_exit(0, &["carriage returns", "--delimiter"]);
}

#[test]
fn an_oversized_record_is_reported_and_the_others_are_delivered() {
    let broker = Broker::start();
    broker.run("topic create t --config max.message.bytes=1000").ok();
    let lines: String = (0..100).map(|i| format!("line {i}\n")).collect();
    let input = format!("{lines}{}\nlast\n", "x".repeat(5000));
    broker
        .run_with("produce t", input.as_bytes())
        .assert_exit(1, &["1 record was not delivered", "line 101 of the input", "max.message.bytes=1000"]);
    assert_eq!(values(&broker, "t").len(), 101);
}

#[test]
fn a_reassignment_plan_is_extracted_from_the_output_of_kafkas_tool() {
    let broker = Broker::start();
    broker.run("topic create t --partitions 2").ok();
    let plan = |replica: i32| {
        format!(
            r#"{{"version":1,"partitions":[{{"topic":"t","partition":1,"replicas":[{replica}],"log_dirs":["any"]}}]}}"#
        )
    };
    let text = format!(
        "\u{feff}Current partition replica assignment\r\n{}\r\n\r\nProposed partition reassignment configuration\r\n{}\r\n",
        plan(7),
        plan(1)
    );
    let file = broker.file("plan.json", text.as_bytes());
    let moves = broker.run(&format!("cluster reassign --dry-run --json --file {file}")).json();
    assert_eq!((&moves["moves"][0]["partition"], &moves["moves"][0]["to"][0]), (&1.into(), &1.into()));
    let seen = broker.run(&format!("cluster reassign --dry-run --file {file}"));
    assert!(seen.out.contains("0 partitions would move"), "{}", seen.out);
    let piped = broker.run_with("cluster reassign --dry-run --json --file -", text.as_bytes()).json();
    assert_eq!(piped, moves);
    let latin = broker.file("latin.json", b"{\"partitions\":[{\"topic\":\"caf\xe9\"}]}");
    broker
        .run(&format!("cluster reassign --file {latin}"))
        .assert_exit(2, &["latin.json", "not UTF-8", "line 1"]);
}

#[test]
fn truncated_input_reports_how_many_records_were_delivered() {
    let broker = Broker::start();
    broker.run("topic create t").ok();
    let mut utf16: Vec<u8> = "\u{feff}a\nb\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    // More data than one read returns, followed by half a UTF-16 code unit.
    utf16.extend("c\n".repeat(100_000).encode_utf16().flat_map(u16::to_le_bytes));
    utf16.push(b'd');
    let broken = broker.run_with("produce t", &utf16);
    broken.assert_exit(1, &["damaged UTF-16", "records of the input reached t before that"]);
    assert!(!values(&broker, "t").is_empty());
}

#[test]
fn a_tombstone_does_not_miss_the_partition_of_its_key() {
    let broker = Broker::start();
    broker.run("topic create t --partitions 4").ok();
    broker.run("topic create compacted --partitions 4 --config cleanup.policy=compact").ok();
    // CRC32 places k2 in partition 3, and murmur2 in partition 1.
    for topic in ["t", "compacted"] {
        broker.run_with(&format!("produce {topic} -K : --key-hash crc32"), b"k2:v").ok();
    }
    for (flags, line) in [("t -Z", "k2:"), ("t -Z --dry-run", "k2:"), ("compacted", "k2:new")] {
        broker
            .run_with(&format!("produce -K : {flags}"), line.as_bytes())
            .assert_exit(1, &["--key-hash crc32"]);
    }
    broker.run_with("produce t -K : -Z --key-hash crc32", b"k2:").ok();
    assert_eq!(broker.run("consume t --format %p:%S,").ok(), "3:1,3:-1,");
    broker.run_with("produce t -K :", b"k2:an event").ok();
}

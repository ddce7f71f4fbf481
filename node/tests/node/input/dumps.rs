//! `consume --json` dumps a topic, and `produce --from-json` loads it.

use super::harness::Broker;

const DUMP: &str = r#"{"topic":"t","partition":1,"offset":0,"timestamp":5000,"key":null,"value":null,"headers":[]}
{"topic":"t","partition":1,"offset":1,"timestamp":0,"key":"","value":"","headers":[{"key":"a","value":null},{"key":"a","value":""}]}
{"topic":"t","partition":1,"offset":2,"timestamp":-1,"key_base64":"/w==","value_base64":"Yf9i","headers":[{"key":"b","value_base64":"/gA="}]}
{"topic":"t","partition":1,"offset":3,"timestamp":1700000000123,"key":"grün","value":"a\r\n\u0000\"","headers":[]}
"#;

#[test]
fn a_dump_round_trips_unchanged() {
    let broker = Broker::start();
    broker.run("topic create t --partitions 2 --config retention.ms=-1").ok();
    let saved = format!("\u{feff}{}\r\n", DUMP.replace('\n', "\r\n"));
    let loaded = broker.run_with("produce t --from-json", saved.as_bytes());
    assert_eq!((loaded.code, loaded.err.as_str()), (Some(0), ""));
    assert_eq!(broker.run("consume t --json").ok(), DUMP);
    assert_eq!(broker.run("consume t --format %K/%S,").ok(), "-1/-1,0/0,1/3,5/5,");

    broker.run("topic create narrow").ok();
    broker
        .run_with("produce narrow --from-json", DUMP.as_bytes())
        .assert_exit(1, &["partition 1", "--repartition"]);
}

#[test]
fn a_load_that_an_explicit_retention_would_delete_needs_force() {
    let broker = Broker::start();
    broker.run("topic create unset --partitions 2").ok();
    broker.run_with("produce unset --from-json", DUMP.as_bytes()).ok();
    broker.run("topic create t --partitions 2 --config retention.ms=86400000").ok();
    broker.run_with("produce t --from-json", DUMP.as_bytes()).assert_exit(1, &["retention.ms", "--force"]);
    assert_eq!(broker.run("consume t").ok(), "");
    broker.run_with("produce t --from-json --force", DUMP.as_bytes()).ok();
}

#[test]
fn a_load_that_merges_partitions_refuses_to_reorder_a_key() {
    const OLD: &str = r#"{"partition":1,"timestamp":1000,"key":"k","value":"old"}"#;
    const NEW: &str = r#"{"partition":0,"timestamp":2000,"key":"k","value":"new"}"#;
    let broker = Broker::start();
    broker.run("topic create t --partitions 2 --config retention.ms=-1").ok();
    let load = |flag: &str, lines: [&str; 2]| {
        broker.run_with(&format!("produce t --from-json {flag}"), lines.join("\n").as_bytes())
    };
    for flag in ["--repartition", "--partition 0", "--repartition --dry-run"] {
        load(flag, [NEW, OLD]).assert_exit(1, &["would follow a newer record", "sort_by"]);
    }
    assert!(!broker.run("consume t").ok().contains("old"));

    load("--repartition", [OLD, NEW]).ok();
    let from_same_partition = OLD.replace(r#""partition":1"#, r#""partition":0"#);
    load("--repartition", [NEW, &from_same_partition]).ok();
    let without_partition = OLD.replace(r#""partition":1,"#, "");
    load("--repartition", [NEW, &without_partition]).ok();
}

#[test]
fn a_load_into_more_partitions_fails_for_split_keys() {
    let broker = Broker::start();
    broker.run("topic create t --partitions 2").ok();
    broker.run("topic create wide --partitions 5").ok();
    let lines: String = (0..20).map(|key| format!("{key}:value\n")).collect();
    broker.run_with("produce t -K :", lines.as_bytes()).ok();
    let dump = broker.run("consume t --json").out;
    let load = |target: &str| broker.run_with(&format!("produce {target} --from-json"), dump.as_bytes());
    for target in ["wide --dry-run", "wide"] {
        load(target).assert_exit(1, &["keys may be split", "5 partitions", "--repartition", "--force"]);
    }
    for target in ["t", "wide --repartition", "wide --partition 0", "wide --force"] {
        let loaded = load(target);
        assert_eq!((loaded.code, loaded.err.as_str()), (Some(0), ""), "{target}");
    }
}

#[test]
fn a_load_can_hash_keys_as_librdkafka_does() {
    let broker = Broker::start();
    let dump: String = (1..=8).map(|key| format!("{{\"key\":\"k{key}\",\"value\":\"v\"}}\n")).collect();
    // kcat chose the partitions for crc32.
    for (hash, expected) in [("crc32", "13120201"), ("murmur2", "11000102")] {
        broker.run(&format!("topic create {hash} --partitions 4")).ok();
        broker
            .run_with(&format!("produce {hash} --from-json --repartition --key-hash {hash}"), dump.as_bytes())
            .ok();
        let output = broker.run(&format!("consume {hash} --format %k%p,")).out;
        for (key, partition) in (1..).zip(expected.chars()) {
            assert!(output.contains(&format!("k{key}{partition},")), "{hash}: {output}");
        }
    }
}

#[test]
fn an_invalid_line_stops_the_load() {
    let broker = Broker::start();
    broker.run("topic create t").ok();
    for (line, reason) in [
        (r#"{"key":"7"}"#, "no value"),
        (r#"{"kye":"7","value":"a"}"#, "kye"),
        (r#"{"value":"a","value_base64":"YQ=="}"#, "both"),
        (r#"{"value_base64":"?"}"#, "Base64"),
        (r#"{"value":"cut"#, "one record per line"),
        ("[0,0,null,null,null]", "not a JSON object"),
    ] {
        let input = format!("{{\"value\":\"a\"}}\n\n{line}\n{{\"value\":\"b\"}}\n");
        broker
            .run_with("produce t --from-json", input.as_bytes())
            .assert_exit(1, &["line 3", reason, "--skip 2"]);
    }
    assert_eq!(broker.run("consume t").ok(), "a\n".repeat(6));
}

#[test]
fn records_with_schemas_keep_their_bytes_or_are_reencoded() {
    let start = |subjects: &[(&str, &str)]| {
        let broker = Broker::with(&["--listen", "127.0.0.1:0", "--schemas", "127.0.0.1:0"], &[]);
        broker.run("topic create t").ok();
        for (subject, field) in subjects {
            let schema =
                format!(r#"{{"type":"record","name":"R","fields":[{{"name":"{field}","type":"int"}}]}}"#);
            broker
                .run(&format!("schema register {subject} {}", broker.file("r.avsc", schema.as_bytes())))
                .ok();
        }
        broker
    };
    let source = start(&[("t-value", "cents")]);
    source.run_with("produce t --schema t-value", br#"{"cents":950}"#).ok();
    let dump = source.run("consume t --json").out;
    assert_eq!(source.run_with("produce t --from-json", dump.as_bytes()).err, "");
    let copy = source.run("consume t --json --from 1 --where cents=950");
    assert_eq!(copy.ok(), dump.replace("\"offset\":0", "\"offset\":1"));
    let edited = [": 950.0}", ":1}"].map(|cents| dump.replace(":950}", cents)).concat();
    source.run_with("produce t --from-json", edited.as_bytes()).assert_exit(1, &["line 2", "edited"]);

    let other = start(&[("u-value", "grams"), ("t-value", "cents")]);
    other.run_with("produce t --from-json --schema t-value", dump.as_bytes()).ok();
    assert_eq!(other.run("consume t").ok(), "{\"cents\":950}\n");
    other
        .run_with("produce t --from-json", dump.as_bytes())
        .assert_exit(1, &["schema 1", "--schema SUBJECT"]);
    let empty = start(&[]);
    empty.run_with("produce t --from-json", dump.as_bytes()).assert_exit(1, &["schema 1", "schema import"]);
    empty.run_with("produce t --from-json --value-format raw", dump.as_bytes()).ok();
}

#[test]
fn a_reencoded_protobuf_record_keeps_its_message_type() {
    let broker = Broker::with(&["--listen", "127.0.0.1:0", "--schemas", "127.0.0.1:0"], &[]);
    broker.run("topic create t").ok();
    let schema = br#"syntax="proto3"; message Created { string id=1; } message Cancelled { string id=1; }"#;
    broker.run_with("schema register t-value - --type protobuf", schema).ok();
    let schemas = "--schema t-value --key-schema t-value";
    for flag in ["--message", "--key-message"] {
        broker
            .run_with(&format!("produce t -K = {schemas} {flag} Cancelled"), br#"{"id":"7"}={"id":"8"}"#)
            .ok();
    }
    let dump = broker.run("consume t --json").out;
    broker.run_with(&format!("produce t --from-json {schemas}"), dump.as_bytes()).ok();
    let bytes = |span: &str| broker.run(&format!("consume t --raw --format %k%v {span}"));
    assert_eq!(bytes("--from 2").ok(), bytes("--until 2").ok());
}

#[test]
fn a_load_resumes_only_if_the_skipped_lines_are_unchanged() {
    let broker = Broker::start();
    broker.run("topic create t").ok();
    let [first, second, last] = [r#"{"value":"a"}"#, r#"{"value":"b"}"#, r#"{"value":"c"}"#];
    let open = r#"{"value":"x","transaction":"open"}"#;
    let load = |skip: &str, lines: &[&str]| {
        broker.run_with(&format!("produce t --from-json --skip {skip}"), lines.join("\n").as_bytes())
    };
    let stopped = load("0", &[first, second, open, last]).err;
    let skip = stopped.split(' ').find(|word| word.starts_with("2:")).unwrap();
    load(skip, &[second, first, last]).assert_exit(1, &["has changed", "empty topic"]);
    load("9:0", &[first]).assert_exit(1, &["only 1 line"]);
    load("9", &[first]).assert_exit(0, &["--skip left no records"]);
    load("1", &[first]).assert_exit(0, &["left no records"]);
    load(skip, &[first, second, &open.replace("open", "aborted"), last]).ok();
    assert_eq!(broker.run("consume t").ok(), "a\nb\nc\n");
}

#[test]
fn a_rounded_integer_stops_the_load() {
    let broker = Broker::with(&["--listen", "127.0.0.1:0", "--schemas", "127.0.0.1:0"], &[]);
    broker.run("topic create t").ok();
    let schema = br#"{"type":"record","name":"R","fields":[{"name":"id","type":"long"}]}"#;
    broker.run(&format!("schema register t-value {}", broker.file("r.avsc", schema))).ok();
    broker.run_with("produce t --schema t-value", br#"{"id":9007199254740993}"#).ok();
    let dump = broker.run("consume t --json").out;
    for flag in ["--keep-schemas", "--schema t-value"] {
        let load = |id: &str| {
            broker.run_with(
                &format!("produce t --from-json {flag}"),
                dump.replace("9007199254740993", id).as_bytes(),
            )
        };
        load("9007199254740992").assert_exit(1, &["9007199254740993", "rounded"]);
        load("9007199254740994").ok();
    }
    let intended = br#"{"value":null,"value_decoded":{"id":9007199254740992}}"#;
    broker.run_with("produce t --from-json --schema t-value", intended).ok();
}

#[test]
fn a_rejected_timestamp_names_the_settings() {
    let broker = Broker::start();
    broker.run("topic create t --config message.timestamp.before.max.ms=1000").ok();
    for line in ["produce t --from-json", "produce t --from-json --dry-run"] {
        broker
            .run_with(line, br#"{"value":"a","timestamp":5}"#)
            .assert_exit(1, &["message.timestamp.before.max.ms"]);
    }
}

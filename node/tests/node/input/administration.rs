//! Equivalents of Kafka's admin tools: dynamic settings, feature levels, and offset files.

use super::harness::Broker;

#[test]
fn dynamic_settings_are_set_read_and_unset() {
    let broker = Broker::start();
    let changed = broker.run("config set log.retention.ms=3600000 max.connections=500");
    assert!(changed.ok().contains("all brokers changed: log.retention.ms=3600000, max.connections=500"));
    let value = |args: &str| -> (String, String) {
        let settings = broker.run(&format!("config get {args} --json")).json();
        let setting = &settings["settings"][0];
        (setting["value"].to_string(), setting["set_for"].as_str().unwrap_or_default().to_owned())
    };
    assert_eq!(value("log.retention.ms"), ("\"3600000\"".into(), "all brokers".into()));
    broker.run("config set log.retention.ms 5000 --broker 1").ok();
    assert_eq!(value("log.retention.ms"), ("\"5000\"".into(), "broker".into()));
    let hidden = broker.run("config set log.retention.ms=7000");
    assert!(hidden.err.contains("broker 1 has its own log.retention.ms, 5000"), "{}", hidden.err);
    broker.run("config unset log.retention.ms --broker 1").ok();
    assert_eq!(value("log.retention.ms").0, "\"7000\"");
    broker.run("config unset log.retention.ms").ok();
    assert_eq!(value("log.retention.ms").1, "default");

    broker.run("topic create t").ok();
    broker.run("config set retention.ms=9000 --topic t").ok();
    assert_eq!(value("retention.ms --topic t"), ("\"9000\"".into(), "topic".into()));
    broker.run("config set share.delivery.count.limit=8 --group g").ok();
    assert_eq!(value("share.delivery.count.limit --group g"), ("\"8\"".into(), "group".into()));
}

#[test]
fn unsetting_a_misspelled_setting_needs_force() {
    let broker = Broker::start();
    broker.run("topic create t").ok();
    for command in ["config unset --topic t", "config unset --topic t --dry-run", "topic alter t -u"] {
        broker
            .run(&format!("{command} retention.mss"))
            .assert_exit(1, &["did you mean retention.ms?", "--force"]);
        broker.run(&format!("{command} retention.mss --force")).ok();
        assert_eq!(broker.run(&format!("{command} retention.ms")).err, "");
    }
    broker.run("group alter g -u share.delivery.count.limt").assert_exit(1, &["did you mean", "--force"]);
}

#[test]
fn an_invalid_config_change_suggests_the_remedy() {
    let broker = Broker::start();
    broker.run("config set log.dirs=/data").assert_exit(1, &["HIGHWATER_LOG_DIRS", "restart the broker"]);
    broker.run("config set retention.ms=5").assert_exit(1, &["--topic TOPIC", "log.retention.ms"]);
    broker.run("config set log.retention.mss=5").assert_exit(1, &["did you mean log.retention.ms?"]);
    broker.run("config set log.retention.ms=soon").assert_exit(1, &["log.retention.ms"]);
    broker.run("config set --broker 9 log.retention.ms=5").assert_exit(1, &["cluster nodes"]);
    let dry = broker.run("config set log.retention.ms=5 --dry-run");
    assert!(dry.ok().contains("could be changed"), "{}", dry.out);
    assert!(!broker.run("config get").ok().contains("log.retention.ms"));
}

#[test]
fn feature_levels_are_listed_and_changed() {
    let broker = Broker::start();
    let level = || {
        let features = broker.run("cluster features --json").json();
        let features = features["features"].as_array().expect("a list").clone();
        features.into_iter().find(|feature| feature["feature"] == "share.version").expect("it is known")["level"].clone()
    };
    assert_eq!(level(), 1);
    assert!(broker.run("cluster features").ok().contains("share groups"));
    assert_eq!(broker.run("cluster features upgrade").ok(), "every level is as it should be\n");
    broker.run("cluster features downgrade share.version=0 --dry-run").ok();
    assert_eq!(level(), 1, "a dry run changes nothing");
    broker.run("cluster features downgrade share.version=0").ok();
    assert_eq!(level(), 0);
    let raised = broker.run("cluster features upgrade");
    assert_eq!(raised.ok(), "share.version went from level 0 to 1\n");
    broker.run("cluster features upgrade share.version=9").assert_exit(1, &["knows the levels from 0 to 1"]);
    broker
        .run("cluster features downgrade highwater.metadata.version=1")
        .assert_exit(1, &["records that need level"]);
}

#[test]
fn offsets_are_exported_to_a_file_and_imported() {
    let broker = Broker::start();
    broker.run("topic create t --partitions 2").ok();
    broker.run_with("produce t --partition 1", b"1\n2\n3\n").ok();
    broker.run("group reset-offsets g --topic t --to-latest --execute").ok();
    let exported = broker.run("group reset-offsets g --all-topics --to-current --export");
    assert_eq!((exported.ok(), exported.err.as_str()), ("t,0,0\nt,1,3\n", ""));
    broker.run("group reset-offsets g --all-topics --to-earliest --execute").ok();
    // The format in which a spreadsheet saves the file.
    let text =
        format!("sep=;\r\nPartition;Topic;Offset;Note;\r\n{}", "1;t;3;\"by hand; twice\";\r\n0;t;0;;\r\n");
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [exported.out.as_bytes(), text.as_bytes(), &utf16] {
        let file = broker.file("offsets.csv", bytes);
        let reset = broker.run(&format!("group reset-offsets g --from-file {file} --json")).json();
        assert_eq!(reset["partitions"][1]["new_offset"], 3, "{reset}");
    }
    let file = broker.file("offsets.csv", b"topic;partition\nt;1\n");
    broker
        .run(&format!("group reset-offsets g --from-file {file}"))
        .assert_exit(2, &["line 1 names no column OFFSET, only topic, partition"]);
}

#[test]
fn reset_offsets_works_for_share_groups() {
    let broker = Broker::start();
    broker.run("topic create t").ok();
    broker.run_with("produce t", b"1\n2\n3\n").ok();
    let start = || {
        broker.run("group describe s --json").json()["groups"][0]["partitions"][0]["committed_offset"].clone()
    };
    broker.run("group reset-offsets s --share --topic t --to-offset 1 --execute").ok();
    assert_eq!(start(), 1, "before its first member");
    let dry = broker.run("group reset-offsets s --all-topics --shift-by 1");
    assert!(dry.ok().contains("START OFFSET") && dry.err.contains("--execute"), "{}{}", dry.out, dry.err);
    assert_eq!(start(), 1);
    broker.run("group reset-offsets s --all-topics --shift-by 1 --execute").ok();
    assert_eq!(start(), 2);
    broker.run("group reset-offsets s --topic t --to-earliest --execute").ok();
    assert_eq!(start(), 0);
}

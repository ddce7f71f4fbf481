//! Configuration files and environment variables that were written for Kafka.

use super::harness::{Broker, command, run, run_to_exit};
use serde_json::Value;

fn setting(explained: &Value, name: &str) -> Option<String> {
    let settings = explained["settings"].as_array().expect("a list");
    let setting = settings.iter().find(|setting| setting["name"] == name)?;
    Some(format!("{} by {}", setting["value"].as_str()?, setting["source"].as_str()?))
}

#[test]
fn a_properties_file_is_unicode_in_javas_syntax() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.properties");
    let file = path.display().to_string();
    let utf16: Vec<u8> = "\u{feff}node.id=3\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in
        [&b"\xef\xbb\xbfnode.id=3\r\n"[..], &utf16, b"# caf\xc3\xa9\rnode.id=3\r", b"node.id: \\\n  3"]
    {
        std::fs::write(&path, bytes).unwrap();
        let explained = run(&format!("config explain --changed --json -c {file}")).json();
        let value = setting(&explained, "node.id").expect("it is set");
        assert!(value.starts_with("3 by "), "{bytes:x?}: {value}");
    }
    std::fs::write(&path, b"node.id=3\n# caf\xe9\n").unwrap();
    run(&format!("config explain -c {file}")).assert_exit(2, &["a.properties", "not UTF-8", "line 2"]);
    std::fs::write(&path, b"\0\x01\x02").unwrap();
    run(&format!("config explain -c {file}")).assert_exit(2, &["a.properties", "zero byte"]);
}

#[test]
fn variables_of_kafkas_images_are_settings() {
    let mut explain = command(&["config", "explain", "--changed", "--json"]);
    explain.env("KAFKA_NODE_ID", "7").env("KAFKA_CFG_NUM_PARTITIONS", "12").env("KAFKA_HEAP_OPTS", "-Xmx1G");
    explain.env("KAFKA_LOG_RETENTION_HOURS", "24").env("HIGHWATER_LOG_RETENTION_HOURS", "48");
    let explained = run_to_exit(explain, b"").json();
    assert_eq!(setting(&explained, "node.id").as_deref(), Some("7 by $KAFKA_NODE_ID"));
    assert_eq!(setting(&explained, "num.partitions").as_deref(), Some("12 by $KAFKA_CFG_NUM_PARTITIONS"));
    let hours = setting(&explained, "log.retention.hours");
    assert_eq!(hours.as_deref(), Some("48 by $HIGHWATER_LOG_RETENTION_HOURS"));
    assert_eq!(explained["warnings"], serde_json::json!([]));
}

#[test]
fn serve_accepts_the_arguments_of_kafka_server_start() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("server.properties");
    std::fs::write(
        &file,
        "node.id=4\nlisteners=EXTERNAL://127.0.0.1:0\nlistener.security.protocol.map=EXTERNAL:PLAINTEXT\n",
    )
    .unwrap();
    let broker = Broker::with(&[&file.display().to_string(), "--override", "num.partitions=2"], &[]);
    assert!(broker.ready.contains(" node_id=4 "), "{}", broker.ready);
    assert!(broker.run("topic create t").ok().contains("2 partitions"));
}

#[test]
fn a_broker_of_a_zookeeper_cluster_does_not_start_alone() {
    let mut serve = command(&["serve", "--ephemeral", "--listen", "127.0.0.1:0"]);
    serve.env("KAFKA_BROKER_ID", "2").env("KAFKA_ZOOKEEPER_CONNECT", "127.0.0.1:1");
    run_to_exit(serve, b"").assert_exit(2, &["$KAFKA_ZOOKEEPER_CONNECT", "controller.quorum.voters"]);
}

#[test]
fn an_empty_advertised_host_defaults_to_the_hostname() {
    let advertised = ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://:19092");
    let broker = Broker::with(&["--set", "listeners=PLAINTEXT://127.0.0.1:0"], &[advertised]);
    let nodes = broker.run("cluster nodes --json").json();
    let address = nodes["nodes"][0]["address"].as_str().unwrap().to_owned();
    assert!(address.ends_with(":19092") && !address.starts_with(':'), "{address}");
}

/// Apache's image formats storage with `CLUSTER_ID`. Without other variables of an image, the broker ignores it.
#[test]
fn a_new_cluster_has_the_id_that_an_image_gives_it() {
    let id = ("CLUSTER_ID", "4L6g3nShT-eMCtK--X86sw");
    let listen = &["--listen", "127.0.0.1:0"][..];
    let broker = Broker::with(listen, &[id, ("KAFKA_NUM_PARTITIONS", "2")]);
    assert!(broker.ready.contains(" cluster_id=4L6g3nShT-eMCtK--X86sw"), "{}", broker.ready);
    let broker = Broker::with(listen, &[id]);
    assert!(!broker.ready.contains("4L6g3nShT"), "{}", broker.ready);
}

#[test]
fn explain_refuses_what_serve_refuses() {
    for set in ["log.dirs=/a,/b", "listeners=SSL://:9093", "node.id=-1"] {
        let explained = run(&format!("config explain --set {set}"));
        let served = run(&format!("serve --set {set}"));
        assert_eq!((explained.code, &explained.err), (Some(2), &served.err), "{set}");
    }
    let explained = run("config explain node.id --set process.roles=broker --data-dir /no/such/directory");
    assert!(
        explained.ok().contains("warning: process.roles=broker needs the controllers"),
        "{}",
        explained.out
    );

    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data").display().to_string();
    run(&format!("format --standalone --node-id 3 --data-dir {data}")).ok();
    let explained = run(&format!("config explain node.id --data-dir {data} --node-id 4"));
    assert!(explained.ok().contains("belongs to node 3"), "{}", explained.out);
    let explained = run(&format!("config explain node.id --data-dir {data} --json")).json();
    assert!(setting(&explained, "node.id").expect("it is known").starts_with("3 by "), "{explained}");
}

/// The equivalent of `kafka-storage format -t ID -c server.properties`.
#[test]
fn a_file_with_voters_is_enough_to_format_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("server.properties");
    let text = "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@127.0.0.1:9093\n\
                listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\n";
    std::fs::write(&file, text).unwrap();
    let (file, data) = (file.display().to_string(), dir.path().join("data").display().to_string());
    let formatted =
        run(&format!("format -t MkU3OEVBNTcwNTJENDM2Qk -c {file} --data-dir {data} --json")).json();
    assert_eq!(formatted["initial_controllers"], serde_json::json!(["1@127.0.0.1:9093"]));
    run(&format!("format -t MkU3OEVBNTcwNTJENDM2Qk --data-dir {data}2"))
        .assert_exit(2, &["--standalone", "controller.quorum.voters"]);
}

/// `docker run -e HIGHWATER_ADVERTISED_LISTENERS=.. image serve --listen ..`
#[test]
fn a_container_advertises_its_external_address() {
    let advertised = ("HIGHWATER_ADVERTISED_LISTENERS", "PLAINTEXT://broker.example:9092");
    let broker = Broker::with(&["--listen", "127.0.0.1:0"], &[advertised]);
    assert!(broker.ready.contains(" advertised=broker.example:9092"), "{}", broker.ready);
}

#[test]
fn the_listen_flag_warns_about_the_listeners_that_it_overrides() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("server.properties");
    let text = "listeners=PLAINTEXT://:9092,OUTSIDE://:9094\n\
                advertised.listeners=PLAINTEXT://a:9092,OUTSIDE://b:9094\n\
                listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT\n";
    std::fs::write(&file, text).unwrap();
    let explained = run(&format!("config explain --json -c {} --listen :7", file.display())).json();
    let warnings = explained["warnings"].as_array().expect("a list").iter().filter_map(Value::as_str);
    let warnings = warnings.collect::<Vec<_>>().join("\n");
    for part in ["OUTSIDE://:9094 is not opened", "not told PLAINTEXT://a:9092", "not told OUTSIDE://b:9094"]
    {
        assert!(warnings.contains(part), "{part}: {warnings}");
    }
}

#[test]
fn a_file_of_another_program_starts_no_broker() {
    let dir = tempfile::tempdir().unwrap();
    for (name, text, description) in [
        ("redpanda.yaml", "redpanda:\n  data_directory: /var/lib/redpanda/data\n", "it is YAML"),
        ("compose.yaml", "services:\n  kafka:\n    image: apache/kafka\n", "a compose file"),
        ("settings.json", "{\"log.dirs\": \"/data\"}", "it is JSON"),
        ("notes", "call the network people about the firewall\n", "no setting of a broker"),
    ] {
        let file = dir.path().join(name);
        std::fs::write(&file, text).unwrap();
        run(&format!("serve {}", file.display())).assert_exit(2, &[name, description]);
    }
}

#[test]
fn a_toml_key_may_be_a_prefix_of_another() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.toml");
    std::fs::write(&file, "[max]\nconnections = 7\nconnections.per.ip = 5\n").unwrap();
    let explained = run(&format!("config explain --json max.connections -c {}", file.display())).json();
    for (name, value) in [("max.connections", "7 by "), ("max.connections.per.ip", "5 by ")] {
        assert!(setting(&explained, name).is_some_and(|set| set.starts_with(value)), "{explained}");
    }
    std::fs::write(&file, "log = 1\nlog.dirs = '/data'\n").unwrap();
    run(&format!("serve {}", file.display())).assert_exit(2, &["Unknown broker config name: log"]);
}

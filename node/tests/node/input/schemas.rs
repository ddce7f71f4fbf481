//! `highwater schema`, and records with schemas in `produce`, `consume` and `dlq show`.

use super::harness::{Broker, command, run, run_to_exit};
use crate::launcher::Background;
use highwater_client::{NewRecord, Producer, ProducerOptions};
use highwater_core::batch::Header;
use highwater_core::time::Timestamp;
use highwater_schema::frame::{self, SchemaId};
use highwater_schema::parse_guid;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;

pub(super) const ITEM: &str = r#"{"name": "item", "type": "string"}"#;
pub(super) const TIP: &str = r#"{"name": "tip", "type": "int", "default": 0}"#;

/// Returns an Avro record schema with one field per line.
pub(super) fn order(fields: &[&str]) -> String {
    format!("{{\"type\": \"record\", \"name\": \"Order\", \"fields\": [\n{}\n]}}\n", fields.join(",\n"))
}

pub(super) fn broker() -> Broker {
    Broker::with(&["--listen", "127.0.0.1:0", "--schemas", "127.0.0.1:0"], &[])
}

/// Returns the URL of the broker's schema registry.
pub(super) fn url(broker: &Broker) -> &str {
    let url = broker.ready.split_whitespace().find_map(|word| word.strip_prefix("schemas="));
    url.expect("the ready line names the registry")
}

/// Registers a schema from standard input. `flags` begins with the subject.
#[track_caller]
pub(super) fn register(broker: &Broker, flags: &str, schema: &str) -> Value {
    broker.run_with(&format!("schema register {flags} - --json"), schema.as_bytes()).json()
}

fn lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
}

#[test]
fn check_compares_two_files_in_any_text_encoding() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, bytes: &[u8]| {
        std::fs::write(dir.path().join(name), bytes).unwrap();
        dir.path().join(name).display().to_string()
    };
    let price = |scale: u8| {
        format!(
            r#"{{"name":"price","type":{{"type":"bytes","logicalType":"decimal","precision":9,"scale":{scale}}}}}"#
        )
    };
    let old = file("old.avsc", order(&[&price(2)]).as_bytes());
    let breaking = order(&[&price(2), r#"{"name": "tip", "type": "int"}"#]);
    let windows = format!("\u{feff}{}", breaking.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [breaking.as_bytes(), windows.as_bytes(), &utf16] {
        let checked = run(&format!("schema check {old} {}", file("new.json", bytes)));
        assert_eq!(checked.code, Some(1), "{}", checked.err);
        assert!(
            checked.out.contains("may not follow") && checked.out.contains("give `tip` a default"),
            "{}",
            checked.out
        );
    }
    run(&format!("schema check {old} {} --level forward", file("new.json", &utf16))).ok();

    let proto = "syntax = \"proto3\";\n// A comment\nmessage A {}\n";
    let old_mac = file("mac.proto", proto.replace('\n', "\r").as_bytes());
    run(&format!("schema check {} {old_mac}", file("a.proto", proto.as_bytes()))).ok();

    let rescaled = file("spoiling.avsc", order(&[&price(4)]).as_bytes());
    let verdict = run(&format!("schema check {old} {rescaled} --force --json")).json();
    assert_eq!((&verdict["is_compatible"], &verdict["warnings"][0]["path"]), (&json!(true), &json!("price")));
    for flag in ["", " --strict"] {
        run(&format!("schema check {old} {rescaled}{flag}")).assert_exit(1, &["scale of", "--force"]);
    }
    let mismatch = order(&[&price(2), r#"{"name": "tip", "type": "int", "default": null}"#]);
    let checked = run(&format!("schema check {old} {}", file("misfit.avsc", mismatch.as_bytes())));
    assert!(checked.code == Some(1) && checked.out.contains("not of type int"), "{}", checked.out);
    let broken = file("broken.avsc", order(&[ITEM, "{"]).as_bytes());
    run(&format!("schema check {old} {broken}")).assert_exit(1, &["broken.avsc", "line 4"]);
}

#[test]
fn a_compatible_change_that_corrupts_data_needs_force() {
    let broker = broker();
    register(&broker, "amounts", r#""long""#);
    let rounding = broker.file("new.avsc", br#""float""#);
    for command in ["check", "register --dry-run", "register"] {
        let refusal = broker.run(&format!("schema {command} amounts {rounding}"));
        refusal.assert_exit(1, &["rounds old values", "--force"]);
    }
    assert_eq!(broker.run("schema show amounts --json").json()["version"], 1);
    assert_eq!(register(&broker, "amounts --force", r#""float""#)["version"], 2);
    assert_eq!(register(&broker, "amounts", r#""float""#)["is_new"], false);
}

#[test]
fn a_subject_is_registered_checked_shown_and_deleted() {
    let broker = broker();
    let first = register(&broker, "orders-value", &order(&[ITEM]));
    assert_eq!(
        (&first["version"], &first["type"], &first["is_new"]),
        (&json!(1), &json!("AVRO"), &json!(true))
    );
    assert_eq!(register(&broker, "orders-value", &order(&[ITEM]))["is_new"], false);

    let breaking = broker.file("new.avsc", order(&[ITEM, r#"{"name": "tip", "type": "int"}"#]).as_bytes());
    let checked = broker.run(&format!("schema check orders-value {breaking}"));
    assert!(checked.code == Some(1) && checked.out.contains("version 1 of orders-value"), "{}", checked.out);
    broker.run(&format!("schema register orders-value {breaking}")).assert_exit(1, &["give `tip` a default"]);
    assert!(broker.run(&format!("schema check new-value {breaking}")).ok().contains("no versions yet"));
    broker
        .run(&format!("schema check mistyped.avsc {breaking}"))
        .assert_exit(2, &["neither a file nor a subject"]);

    broker.run("schema level orders-value --set forward-transitive").ok();
    broker.run(&format!("schema register orders-value {breaking}")).ok();
    let listed = broker.run("schema list --json").json()["subjects"].take();
    assert_eq!((&listed[0]["versions"], &listed[0]["level"]), (&json!(2), &json!("FORWARD_TRANSITIVE")));
    assert!(broker.run("schema level orders-value --unset").ok().contains("inherits level BACKWARD"));

    let shown = broker.run("schema show orders-value --diff");
    let is_added = |line: &str| line.starts_with('+') && line.contains("tip");
    assert!(
        shown.ok().lines().any(is_added) && shown.out.contains("may not follow version 1 at level BACKWARD")
    );
    let printed = broker.run(&format!("schema show --id {}", first["id"]));
    assert_eq!(register(&broker, "orders-value", printed.ok())["version"], 1, "what it prints is the schema");

    broker.run("schema delete orders-value 2").ok();
    assert_eq!(broker.run("schema show orders-value --json").json()["deleted_versions"], json!([2]));
    assert_eq!(broker.run("schema delete orders-value --permanent --json").json()["deleted"], json!([1, 2]));
    broker.run("schema show orders-value").assert_exit(1, &["highwater schema list"]);
    broker.run("schema delete orders-value --if-exists").ok();
}

#[test]
fn json_round_trips_through_each_schema_type() {
    let broker = broker();
    register(
        &broker,
        "avro-place",
        r#"{"type":"record","name":"Place","fields":[{"name":"city","type":"string"}]}"#,
    );
    register(
        &broker,
        "avro-value --reference Place=avro-place",
        &order(&[r#"{"name":"to","type":"Place"}"#]),
    );
    register(&broker, "place.proto", "syntax = \"proto3\"; message Place { string city = 1; }");
    let proto =
        "syntax = \"proto3\"; import \"place.proto\"; message Unused {} message Order { Place to = 1; }";
    register(&broker, "proto-value --reference place.proto=place.proto:1", proto);
    register(&broker, "json-value", r#"{"type":"object","properties":{"to":{"type":"object"}}}"#);
    register(&broker, "key", r#"{"type":"record","name":"Key","fields":[{"name":"id","type":"long"}]}"#);

    let line = "{\"id\":9007199254740993}:{\"to\":{\"city\":\"Łódź\"}}\n";
    for (topic, flags) in [("avro", ""), ("proto", " --message Order"), ("json", "")] {
        broker.run(&format!("topic create {topic}")).ok();
        let produce = format!("produce {topic} -K : --key-schema key --schema {topic}-value{flags}");
        broker.run_with(&produce, format!("{line}\n").as_bytes()).ok();
        assert_eq!(broker.run(&format!("consume {topic} --format %k:%v\\n")).ok(), line);
        let mismatch =
            broker.run_with(&produce, format!("{line}\n{{\"id\":1}}:{{\"to\":7}}\n{line}").as_bytes());
        mismatch.assert_exit(1, &["line 3", "`to`", "--skip 2", "1 record of the input reached"]);
    }
}

#[test]
fn machine_readable_formats_keep_the_raw_bytes() {
    let broker = broker();
    assert_eq!(register(&broker, "orders-value", &order(&[ITEM]))["id"], 1);
    broker.run("topic create orders").ok();
    broker.run_with("produce orders --schema orders-value", b"{\"item\":\"tea\"}").ok();
    let [fitting, too_long, unknown, number] =
        ["\0\0\0\0\x01\x06tea", "\0\0\0\0\x01\x02ab", "\0\0\0\0\x63a", "\0\0\0\0\0\0\0\x07"];
    broker
        .run_with("produce orders --value-format raw", [too_long, unknown, number].join("\n").as_bytes())
        .ok();

    let read = broker.run("consume orders");
    assert_eq!(read.ok(), format!("{{\"item\":\"tea\"}}\n{too_long}\n{unknown}\n{number}\n"));
    read.assert_exit(0, &["at 1 is shown as bytes: the bytes do not fit schema 1", "has no schema 99"]);
    assert_eq!(read.err.lines().count(), 2, "{}", read.err);
    for (flags, expected) in [
        ("--raw", format!("{fitting}\n")),
        ("--format %s", fitting.to_owned()),
        ("--format %R%s\\n", format!("\0\0\0\x09{fitting}\n")),
        ("--format %S:%s --decode", "14:{\"item\":\"tea\"}".to_owned()),
    ] {
        assert_eq!(broker.run(&format!("consume orders -n 1 {flags}")).ok(), expected, "{flags}");
    }

    let records = lines(broker.run("consume orders --json").ok());
    assert_eq!(
        (&records[0]["value"], &records[0]["value_decoded"]),
        (&json!(fitting), &json!({ "item": "tea" }))
    );
    assert_eq!(records[0]["value_schema"], json!({ "id": 1, "name": "Order", "type": "AVRO" }));
    assert!(records[2]["value_undecoded"].is_string() && records[2].get("value_decoded").is_none());
    assert_eq!(records[3], lines(broker.run("consume orders --json --raw").ok())[3]);
}

#[test]
fn a_guid_in_a_header_names_the_schema() {
    let cluster = highwater_test::Cluster::start().unwrap();
    let run = |line: &str, input: &[u8]| {
        run_to_exit(command(&Vec::from_iter(line.split(' ').chain(["-b", &cluster.bootstrap()]))), input)
    };
    run("schema register any -", order(&[ITEM]).as_bytes()).ok();
    let guid = run("schema show any --json", b"").json()["guid"].take();
    let named = SchemaId::Guid(parse_guid(guid.as_str().unwrap()).unwrap());
    let header = Header { key: frame::VALUE_HEADER.into(), value: Some(frame::join(named, b"").into()) };
    let record = NewRecord {
        timestamp: Timestamp(1),
        key: None,
        value: Some("\x06tea".into()),
        headers: vec![header],
    };
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let producer = Producer::new(cluster.client("shop"), ProducerOptions::default()).await.unwrap();
        producer.send("orders", None, record).await.unwrap().delivered().await.unwrap();
    });
    let read = run("consume orders --json", b"").json();
    assert_eq!((&read["value_schema"]["guid"], &read["value_decoded"]), (&guid, &json!({ "item": "tea" })));
    assert_eq!(cluster.timeline().records[0].value.as_deref(), Some(r#"{"item":"tea"}"#));
}

#[test]
fn a_dead_letter_is_decoded() {
    let broker = broker();
    register(&broker, "orders-value", &order(&[ITEM]));
    broker.run("topic create orders").ok();
    broker.run_with("produce orders --schema orders-value", b"{\"item\":\"tea\"}").ok();
    broker.run("group alter shop --config errors.deadletterqueue.topic.name=dlq.shop").ok();
    let mut work =
        command(&["work", "orders", "-g", "shop", "-b", &broker.address, "--from-beginning", "--reject"]);
    let _work = Background::spawn(work.args(["--", "false"]).stdout(Stdio::null()).stderr(Stdio::null()));
    let has_dead_letter = (0..600).any(|_| {
        std::thread::sleep(Duration::from_millis(100));
        !broker.run("dlq show dlq.shop").out.is_empty()
    });
    assert!(has_dead_letter);
    assert!(broker.run("dlq show dlq.shop").ok().contains("{\"item\":\"tea\"}"));
    let dead_letter = broker.run("dlq show dlq.shop --json").json();
    assert_eq!(
        (&dead_letter["value"], &dead_letter["value_decoded"]),
        (&json!("\0\0\0\0\x01\x06tea"), &json!({ "item": "tea" }))
    );
}

/// Starts a mock registry that serves `"string"` as id 7, or fails every request with `status`. Returns its address,
/// and a channel that receives the head of each request.
fn mock_registry(status: Option<u16>) -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head =
                BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let head = Vec::from_iter(head).join("\n");
            let (status, body) = match status {
                None if head.starts_with("GET /schemas/ids/7?") => (200, json!({ "schema": "\"string\"" })),
                None => (404, json!({ "error_code": 40403, "message": "Schema not found" })),
                Some(status) => (status, json!("no registry's words")),
            };
            if sender.send(head).is_err() {
                return;
            }
            let body = body.to_string();
            let _ = write!(
                stream,
                "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
        }
    });
    (address, requests)
}

#[test]
fn lookups_in_an_external_registry_are_bounded_and_its_password_is_redacted() {
    let broker = Broker::start();
    broker.run("topic create orders").ok();
    let named = "\0\0\0\0\x07\x06tea\n".repeat(100);
    let binary: String =
        ('0'..='z').flat_map(|a| ('0'..='9').map(move |b| format!("\0\0\0{a}{b}\n"))).collect();
    broker.run_with("produce orders", format!("{named}{binary}").as_bytes()).ok();

    let (address, requests) = mock_registry(None);
    let url = format!("http://ann:secret@{address}");
    let read = broker.run(&format!("consume orders --schema-registry {url}"));
    assert_eq!(read.ok(), "\"tea\"\n".repeat(100) + &binary);
    assert!(read.err.contains(&address) && !read.err.contains("secret"), "{}", read.err);
    let received: Vec<_> = requests.try_iter().collect();
    assert!(received.len() < 200, "{} requests for 750 unknown ids", received.len());
    assert_eq!(received.iter().filter(|head| head.contains("/ids/7?")).count(), 1);
    assert!(received.iter().all(|head| head.contains("Basic YW5uOnNlY3JldA==")));

    // A script written for an earlier release may run with this variable set, and rely on getting the raw bytes.
    let with_variable = |flags: &str| {
        let mut consume =
            command(&Vec::from_iter(format!("consume orders -b {} {flags}", broker.address).split(' ')));
        consume.env("SCHEMA_REGISTRY_URL", &url);
        run_to_exit(consume, b"")
    };
    let copied = with_variable("-n 100");
    assert!(copied.ok() == named && copied.err.contains("--decode asks"), "{}", copied.err);
    assert_eq!(with_variable("-n 1 --decode").ok(), "\"tea\"\n");
    assert_eq!(with_variable("-n 1 --json").json()["value_decoded"], "tea");
    assert!(!with_variable("--help").ok().contains("secret"));

    let (address, requests) = mock_registry(Some(503));
    let file = broker.file(
        "client.properties",
        format!("schema.registry.url={address}\nbearer.auth.token=t\n").as_bytes(),
    );
    let read = broker.run(&format!("consume orders -n 100 --decode --config {file}"));
    read.assert_exit(1, &["HTTP status 503", "could not be decoded"]);
    assert_eq!(read.out, named);
    let received: Vec<_> = requests.try_iter().collect();
    assert!(received.len() < 10 && received[0].contains("Bearer t"), "{received:?}");
}

#[test]
fn the_timeline_of_a_failed_test_shows_records_as_json() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("order.avsc"), order(&[r#"{"name": "cents", "type": "int"}"#])).unwrap();
    let script = r#"$0 schema register orders-value order.avsc && $0 topic create orders &&
                    echo '{"cents": 424242}' | $0 produce orders --schema orders-value && exit 7"#;
    let mut test = command(&["test", "--", "sh", "-c", script, env!("CARGO_BIN_EXE_highwater")]);
    test.current_dir(dir.path());
    run_to_exit(test, b"").assert_exit(7, &[]);
    let timeline = std::fs::read_to_string(dir.path().join("highwater-test/timeline.html")).unwrap();
    assert!(timeline.contains(":424242}"), "the number is there only if the record was decoded");
}

#[test]
fn a_schema_of_another_topic_is_called_a_guess() {
    let cluster = highwater_test::Cluster::start().unwrap();
    let run = |line: &str, input: &[u8]| {
        run_to_exit(command(&Vec::from_iter(line.split(' ').chain(["-b", &cluster.bootstrap()]))), input)
    };
    for subject in ["counts-eu-key", "counts-shop.Count"] {
        run(&format!("schema register {subject} -"), b"\"long\"").ok();
    }
    run("topic create counts", b"").ok();
    // The key is 25,264,641 as Kafka's `LongSerializer` writes it.
    run("produce counts -K |", b"\0\0\0\0\x01\x81\x82\x01|\0\0\0\0\x01\x02").ok();
    let read = run("consume counts --json", b"");
    read.assert_exit(0, &["the key of counts-", "is a guess", "--raw"]);
    assert_eq!(read.json()["key_schema"]["is_guess"], true);
    assert_eq!(read.json()["value_schema"].get("is_guess"), None);
    let timeline = cluster.timeline();
    assert!(timeline.records[0].key.as_ref().unwrap().contains("a guess"));
    assert_eq!(timeline.records[0].value.as_deref(), Some("1"));

    run("schema register counts-key -", b"\"long\"").ok();
    assert_eq!(run("consume counts --json", b"").err, "");

    run("schema register :.other:counts-value -", b"\"int\"").ok();
    run("produce counts -K |", b"\0\0\0\0\x01\x02|\0\0\0\0\x01\x02").ok();
    let is_ambiguous = |value: &String| value.contains("differs between contexts");
    assert!(cluster.timeline().records.iter().filter_map(|it| it.value.as_ref()).any(is_ambiguous));
}

#[test]
fn an_import_path_registers_the_imports_unless_one_file_is_refused() {
    let broker = broker();
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("shop")).unwrap();
    let write = |name: &str, body: &str| {
        std::fs::write(dir.path().join(name), format!("syntax = 'proto3'; {body}")).unwrap();
    };
    let with_path =
        |args: &str| broker.run(&format!("schema {args} order.proto -I {}", dir.path().display()));
    let imports = "import 'shop/item.proto'; import 'shop/money.proto'; import 'google/protobuf/any.proto';";
    write("order.proto", &format!("{imports} message Order {{ Item item = 1; Money tip = 2; }}"));
    write("shop/item.proto", "import 'shop/money.proto'; message Item { Money price = 1; }");
    with_path("register orders-value").assert_exit(1, &["item.proto imports \"shop/money.proto\""]);
    for (import, reason) in [("shop/item.proto", "cycle"), ("shop/../order.proto", "below a directory")] {
        write("shop/money.proto", &format!("import '{import}';"));
        with_path("register orders-value").assert_exit(1, &[reason]);
    }
    write("shop/money.proto", "message Money { int64 cents = 1; }");
    with_path("check orders-value").ok();
    with_path(&format!("check {}", dir.path().join("order.proto").display())).ok();
    for context in ["", ":.test:"] {
        let first = with_path(&format!("register {context}orders-value --json")).json();
        assert_eq!(first["imports"][0]["subject"], format!("{context}shop/money.proto"));
        assert_eq!(first["id"], 3);
    }
    assert_eq!(with_path("register orders-value --json").json()["is_new"], false);

    write("shop/money.proto", "message Money { int64 cents = 1; string currency = 2; }");
    write("shop/item.proto", "message Item { bool price = 1; }");
    assert_eq!(with_path("check new-value").code, Some(1));
    with_path("register new-value").assert_exit(1, &["may not follow version 1 of shop/item.proto"]);
    assert_eq!(broker.run("schema show shop/money.proto --json").json()["version"], 1);

    write("shop/item.proto", "import 'shop/money.proto'; message Item { Money price = 1; }");
    let pinned = with_path("register orders-value --json --reference shop/money.proto=shop/money.proto:1");
    assert_eq!(pinned.json()["version"], 1);
    assert_eq!(with_path("register orders-value --json").json()["version"], 2);
}

#[test]
fn a_record_gets_the_context_of_its_topic_and_a_choice_of_two_is_a_guess() {
    let broker = broker();
    let register_referrer =
        |subject: &str| register(&broker, &format!("{subject} --reference Order=part"), r#"["Order"]"#);
    for context in ["dev", "prod"] {
        register(&broker, &format!(":.{context}:part"), &order(&[&TIP.replace("tip", context)]));
    }
    register_referrer(":.dev:other");
    register_referrer(":.prod:t-value");
    let shown = broker.run("schema show :.prod:t-value --json").json();
    let guid = SchemaId::Guid(parse_guid(shown["guid"].as_str().unwrap()).unwrap());
    broker.run("topic create t").ok();
    for name in [SchemaId::Id(2), guid] {
        broker.run_with("produce t --raw", &frame::join(name, b"\0\x02")).ok();
    }
    let right = "{\"prod\":1}\n".repeat(2);
    assert_eq!(broker.run("consume t").ok(), right);

    register_referrer(":.dev:t-value");
    let read = broker.run("consume t --json");
    read.assert_exit(0, &["is a guess", ":.dev:t-value and :.prod:t-value"]);
    assert_eq!(read.out.matches("\"is_guess\":true").count(), 2);
    let chosen = broker.run(&format!("consume t --schema-registry {}/contexts/prod", url(&broker)));
    assert_eq!((chosen.out, chosen.err), (right, String::new()));
}

#[test]
fn protobuf_warns_about_non_default_messages_and_preserves_descriptor_groups() {
    let broker = broker();
    // The protoc descriptor of `message M {} message N { repeated group G = 1 { optional int32 a = 2; } }`.
    register(&broker, "t-value", "Cgd4LnByb3RvIgMKAU0iJAoBThIPCgFnGAEgAygKMgQuTi5HGg4KAUcSCQoBYRgCIAEoBQ==");
    broker.run("topic create t").ok();
    let line = "{\"g\":[{\"@group\":true,\"a\":1}]}\n";
    broker
        .run_with("produce t --schema t-value --message N", line.as_bytes())
        .assert_exit(0, &["N.g", "@group"]);
    assert_eq!(
        broker.run("consume t --raw").ok().trim_end_matches('\n'),
        "\0\0\0\0\x01\x02\x02\x0b\x10\x01\x0c"
    );
    let read = broker.run("consume t");
    read.assert_exit(0, &["message N", "--message"]);
    assert_eq!(read.out, line);
}

#[test]
fn two_checkouts_are_compared_with_their_own_imports() {
    let dirs = ["int64", "string"].map(|kind| {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a.proto"), "import 'b.proto'; message A { optional B b = 1; }")
            .unwrap();
        std::fs::write(dir.path().join("b.proto"), format!("message B {{ optional {kind} c = 1; }}"))
            .unwrap();
        dir
    });
    let [old, new] = dirs.each_ref().map(|dir| dir.path().display().to_string());
    let check = |path: &str| {
        run_to_exit(
            command(&["schema", "check", &format!("{old}/a.proto"), &format!("{new}/a.proto"), "-I", path]),
            b"",
        )
    };
    assert!(check(&format!("{old}:{new}")).out.contains("may not follow"));
    check(&new).assert_exit(0, &["not compared", "b.proto"]);
}

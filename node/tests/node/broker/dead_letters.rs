//! `highwater work` and `highwater dlq`: processing, dead-lettering and redriving records.

use super::client::Client;
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::share_groups::configure;
use crate::launcher::{self, program};
use std::time::{Duration, Instant};

/// Runs a command against the broker. Returns its exit code, and its standard output followed by its standard error.
pub(crate) fn highwater(broker: &Broker, args: &[&str]) -> (Option<i32>, String) {
    let mut command = program();
    command.env("HIGHWATER_BOOTSTRAP", broker.address().to_string()).args(args);
    let result = command.output().expect("the command runs");
    let output = String::from_utf8(result.stdout).expect("text") + &String::from_utf8_lossy(&result.stderr);
    (result.status.code(), output)
}

#[tokio::test]
async fn a_poison_record_is_dead_lettered_and_redriven() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    let settings =
        [("errors.deadletterqueue.topic.name", "dlq.billing"), ("share.delivery.count.limit", "2")];
    configure(&client, "billing", &settings).await;
    client.append("orders", 0, &[b"good", b"poison", b"good"]).await.expect("the write succeeds");

    let work = [
        "work",
        "orders",
        "--group",
        "billing",
        "--from-beginning",
        "--idle",
        "2",
        "--",
        "grep",
        "-q",
        "good",
    ];
    let (code, output) = highwater(&broker, &work);
    assert_eq!(
        (code, output.contains("2 records are done; 1 came back, 1 given up")),
        (Some(0), true),
        "{output}"
    );
    let deadline = Instant::now() + TEST_TIMEOUT;
    let dead_letter = loop {
        let (_, output) = highwater(&broker, &["dlq", "show", "dlq.billing", "--json"]);
        if output.contains("poison") {
            break output;
        }
        assert!(Instant::now() < deadline, "no dead-letter record: {output}\n{}", broker.log());
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    for part in
        [r#""from_topic":"orders""#, r#""from_offset":1"#, r#""group":"billing""#, r#""deliveries":2"#]
    {
        assert!(dead_letter.contains(part), "{part}: {dead_letter}");
    }

    let (_, output) = highwater(&broker, &["dlq", "redrive", "dlq.billing", "--dry-run"]);
    assert!(output.contains("1 record would go back"), "{output}");
    let (code, output) = highwater(&broker, &["dlq", "redrive", "dlq.billing"]);
    assert_eq!((code, output.contains("1 record went back")), (Some(0), true), "{output}");
    let (_, output) = highwater(&broker, &["dlq", "redrive", "dlq.billing"]);
    assert!(
        output.contains("0 records went back"),
        "a redrive resumes after the last redriven record: {output}"
    );
    let fixed_worker = ["work", "orders", "--group", "billing", "--idle", "2", "--", "grep", "-q", "poison"];
    let (_, output) = highwater(&broker, &fixed_worker);
    assert!(output.contains("1 record is done; 0 came back"), "{output}");
    assert!(!output.contains("has no dead-letter queue"), "{output}");
    let (_, output) =
        highwater(&broker, &["work", "orders", "--group", "forgetful", "--idle", "1", "--", "true"]);
    assert!(output.contains("group forgetful has no dead-letter queue"), "{output}");
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_redrive_skips_records_that_were_redriven_individually() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    configure(&client, "billing", &[("errors.deadletterqueue.topic.name", "dlq.billing")]).await;
    client.append("orders", 0, &[b"one", b"two", b"three"]).await.expect("the write succeeds");
    let work =
        ["work", "orders", "-g", "billing", "--from-beginning", "--reject", "--idle", "2", "--", "false"];
    let (_, output) = highwater(&broker, &work);
    assert!(output.contains("3 given up"), "{output}");
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !highwater(&broker, &["dlq", "list", "--json"]).1.contains(r#""letters":3,"waiting":3"#) {
        assert!(Instant::now() < deadline, "dead-letter records are missing\n{}", broker.log());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let redrive =
        |flags: &[&str]| highwater(&broker, &[&["dlq", "redrive", "dlq.billing"], flags].concat()).1;
    let missing = redrive(&["--at", "0:1", "--at", "0:99"]);
    assert!(missing.contains("no dead-letter record at 0:99"), "{missing}");
    assert!(redrive(&["--at", "0:1"]).contains("1 record went back"));
    let again = redrive(&["--at", "0:1"]);
    assert!(again.contains("0 records went back\n1 dead-letter record was sent back before"), "{again}");
    let (_, output) = highwater(&broker, &["dlq", "show", "dlq.billing"]);
    assert_eq!(
        (output.matches("(sent back)").count(), output.contains("0:1 (sent back)")),
        (1, true),
        "{output}"
    );
    assert!(highwater(&broker, &["dlq", "list"]).1.contains("NOT SENT BACK"));
    let rest = redrive(&[]);
    assert!(rest.contains("2 records went back"), "the redriven record is skipped: {rest}");
    assert!(redrive(&["--all", "--group", "billing"]).contains("3 records went back"));
    let skipped = redrive(&["--all", "--redrives-max", "0"]);
    assert!(skipped.contains("0 records went back\n3 records stay"), "{skipped}");
    let (_, output) = highwater(&broker, &["dlq", "list", "--json"]);
    assert!(output.contains(r#""letters":3,"waiting":0"#), "{output}");
    broker.stop_cleanly();
}

/// One record is too large for the dead-letter topic. Another one fits only if it is compressed.
#[tokio::test]
async fn an_oversized_dead_letter_does_not_block_others() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    let dlq_settings = [("errors.deadletterqueue.group.enable", "true"), ("max.message.bytes", "20000")];
    client.create_topic("dlq.own", 1, &dlq_settings).await;
    configure(&client, "billing", &[("errors.deadletterqueue.topic.name", "dlq.own")]).await;
    let noise: Vec<u8> =
        (0..30_000u32).map(|index| (index.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    client.append("orders", 0, &[&noise]).await.expect("the write succeeds");
    client.append("orders", 0, &[b"small"]).await.expect("the write succeeds");
    let mut produce = launcher::command(&["produce", "orders", "--compression", "gzip", "--bootstrap"]);
    produce.arg(broker.address().to_string());
    launcher::run_to_exit(produce, &[b'z'; 100_000]).ok();

    let work =
        ["work", "orders", "-g", "billing", "--from-beginning", "--reject", "--idle", "2", "--", "false"];
    let (_, output) = highwater(&broker, &work);
    assert!(output.contains("3 given up"), "{output}");
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let (_, output) = highwater(&broker, &["dlq", "show", "dlq.own", "--json"]);
        let has_offset = |offset: u32| output.contains(&format!(r#""from_offset":{offset},"#));
        if has_offset(1) && has_offset(2) {
            assert!(!has_offset(0), "{output}");
            break;
        }
        assert!(Instant::now() < deadline, "dead-letter records are missing: {output}\n{}", broker.log());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let log = broker.stop_cleanly();
    assert!(
        log.contains(
            "a dead-letter record is larger than max.message.bytes or segment.bytes of topic dlq.own"
        ),
        "{log}"
    );
}

#[test]
fn dlq_list_reports_groups_whose_settings_the_user_may_not_read() {
    let login =
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"pw\" user_ada=\"pw\";";
    let broker = Serve::ephemeral()
        .listen("")
        .set("listeners=SASL_PLAINTEXT://127.0.0.1:0")
        .set("sasl.enabled.mechanisms=PLAIN")
        .set(&format!("sasl.jaas.config={login}"))
        .set("authorizer.class.name=StandardAuthorizer")
        .set("super.users=User:admin")
        .start();
    let run_as = |user: &str, command_line: &str| {
        let login = format!("-X sasl.mechanism=PLAIN -X sasl.username={user} -X sasl.password=pw");
        broker.command(&format!("{command_line} -X security.protocol=SASL_PLAINTEXT {login}"))
    };
    for group in ["open", "secret"] {
        run_as(
            "admin",
            &format!("group alter {group} --config errors.deadletterqueue.topic.name=dlq.{group}"),
        );
    }
    let assert_list_contains = |parts: &[&str]| {
        let output = run_as("ada", "dlq list");
        assert!(
            parts.iter().all(|part| output.contains(part)) && !output.contains("no group has"),
            "{output}"
        );
    };
    assert_list_contains(&["CLUSTER_AUTHORIZATION_FAILED"]);
    run_as("admin", "acl allow -u ada -o describe-configs --cluster");
    assert_list_contains(&["2 groups are left out", "GROUP_AUTHORIZATION_FAILED"]);
    run_as("admin", "acl allow -u ada -o all -g open -t dlq.open");
    assert_list_contains(&["1 group is left out", "dlq.open"]);
}

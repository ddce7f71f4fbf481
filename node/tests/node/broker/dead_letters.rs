//! `highwater work` and `highwater dlq`: processing, dead-lettering and redriving records.

use super::client::Client;
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::share_groups::configure;
use crate::launcher::{self, program};
use crate::retry::{Retry, ensure};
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
    let limited = ["dlq", "redrive", "dlq.billing", "--all", "--redrives-max", "0", "--allow-partial"];
    for (args, expected) in [(&limited[..6], 1), (&limited[..], 0)] {
        let (code, output) = highwater(&broker, args);
        assert_eq!(
            (code, output.contains("0 records went back\n3 records stay")),
            (Some(expected), true),
            "{output}"
        );
    }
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

/// Waits until the output of `command` contains all `parts`.
#[track_caller]
fn wait_for_parts(command: impl Fn() -> String, parts: &[&str]) {
    Retry::within(TEST_TIMEOUT).interval_ms(100).run(|| {
        let output = command();
        ensure(parts.iter().all(|part| output.contains(part)), || format!("{parts:?}: {output}"))
    });
}

#[tokio::test]
async fn a_group_without_settings_gets_a_dead_letter_topic_for_each_source() {
    let broker = Serve::ephemeral().set("auto.create.topics.enable=false").start();
    let client = Client::connect(broker.address()).await;
    for topic in ["orders", "refunds"] {
        client.create_topic(topic, 1, &[]).await;
        client.append(topic, 0, &[topic.as_bytes()]).await.expect("the write succeeds");
    }
    broker.command("group alter forgetful --config errors.deadletterqueue.topic.name=");
    broker.command("group alter late --config share.auto.offset.reset=latest");
    let reject = |topic: &str, group: &str| {
        broker.command(&format!("work {topic} -g {group} --reject --idle 2 -- false"))
    };
    assert!(reject("orders", "late").contains("0 given up"), "an explicit start position applies");
    for (topic, group) in
        [("orders", "forgetful"), ("orders", "billing"), ("refunds", "billing"), ("orders", "eu/audit")]
    {
        let output = reject(topic, group);
        assert!(output.contains("1 given up"), "{group} starts with the waiting record: {output}");
    }
    let described =
        ["1 dead letter in dlq.billing--from.orders", "1 dead letter in dlq.billing--from.refunds"];
    wait_for_parts(|| broker.command("group describe billing"), &described);
    let listed = [
        r#""group":"billing","topic":"dlq.billing--from.refunds""#,
        r#""group":"eu/audit","topic":"dlq.eu-audit-"#,
    ];
    wait_for_parts(|| broker.command("dlq list --json"), &listed);
    assert!(!broker.command("topic list").contains("forgetful"));
    assert!(broker.command("dlq redrive dlq.billing--from.refunds").contains("refunds-0: 1"));
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_record_waits_for_a_topic_that_may_not_be_created_until_the_group_opts_out() {
    let broker = Serve::ephemeral().set("errors.deadletterqueue.auto.create.topics.enable=false").start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    client.append("orders", 0, &[b"poison"]).await.expect("the write succeeds");
    broker.command("work orders -g billing --reject --idle 2 -- false");
    wait_for_parts(|| broker.log(), &["there is no topic dlq.billing--from.orders"]);
    wait_for_parts(|| broker.command("group describe billing --json"), &[r#""lag":1"#]);
    broker.command("group alter billing --config errors.deadletterqueue.topic.name=");
    wait_for_parts(|| broker.command("group describe billing --json"), &[r#""lag":0"#]);
    broker.stop_cleanly();
}

#[test]
fn a_worker_needs_only_read_permissions_and_its_dead_letters_are_as_closed_as_their_source() {
    let broker = secured_broker();
    let run_as = |user, command_line| run_as(&broker, user, command_line);
    run_as("admin", "topic create orders --partitions 1");
    let mut produce = launcher::command(&["produce", "orders", "--bootstrap", &broker.address().to_string()]);
    produce.args(login_flags("admin").split(' '));
    launcher::run_to_exit(produce, b"secret\n").ok();
    run_as("admin", "acl allow -u ada -o read -t * -g billing");
    let output = run_as("ada", "work orders -g billing --reject --idle 2 -- false");
    assert!(output.contains("1 given up"), "{output}");
    let consume = || run_as("ada", "consume dlq.billing--from.orders");
    wait_for_parts(consume, &["secret"]);
    run_as("admin", "acl deny -u ada -o read -t orders");
    wait_for_parts(consume, &["TOPIC_AUTHORIZATION_FAILED"]);
}

fn secured_broker() -> Broker {
    let login =
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"pw\" user_ada=\"pw\";";
    Serve::ephemeral()
        .listen("")
        .set("listeners=SASL_PLAINTEXT://127.0.0.1:0")
        .set("sasl.enabled.mechanisms=PLAIN")
        .set(&format!("sasl.jaas.config={login}"))
        .set("authorizer.class.name=StandardAuthorizer")
        .set("super.users=User:admin")
        .start()
}

fn login_flags(user: &str) -> String {
    format!(
        "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username={user} -X sasl.password=pw"
    )
}

/// Runs a command as `user`, and returns its output.
fn run_as(broker: &Broker, user: &str, command_line: &str) -> String {
    let (own, external) = command_line.split_at(command_line.find(" -- ").unwrap_or(command_line.len()));
    broker.command(&format!("{own} {}{external}", login_flags(user)))
}

#[test]
fn dlq_list_reports_groups_whose_settings_the_user_may_not_read() {
    let broker = secured_broker();
    let run_as = |user: &str, command_line: &str| run_as(&broker, user, command_line);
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
    for (flag, expected) in [("--json", 1), ("--allow-partial", 0)] {
        let command_line = format!("dlq list {flag} {}", login_flags("ada"));
        let (code, output) = highwater(&broker, &Vec::from_iter(command_line.split(' ')));
        assert_eq!(
            (code.map(|code| code.min(1)), output.contains("dlq.open")),
            (Some(expected), true),
            "{output}"
        );
    }
}

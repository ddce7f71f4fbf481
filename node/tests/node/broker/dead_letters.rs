//! Queues from a shell: a command for each record, dead letters, and their way back.

use super::client::Client;
use super::harness::{Broker, PATIENCE, Serve};
use super::sharing::configure;
use crate::launcher::{self, program};
use std::time::{Duration, Instant};

/// Runs a command against the broker: its exit code and what it printed.
pub(crate) fn highwater(broker: &Broker, args: &[&str]) -> (Option<i32>, String) {
    let mut command = program();
    command.env("HIGHWATER_BOOTSTRAP", broker.address().to_string()).args(args);
    let ended = command.output().expect("the command runs");
    let told = String::from_utf8(ended.stdout).expect("text") + &String::from_utf8_lossy(&ended.stderr);
    (ended.status.code(), told)
}

#[tokio::test]
async fn a_record_that_always_fails_goes_to_the_dead_letters_and_comes_back() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    let letters = [("errors.deadletterqueue.topic.name", "dlq.billing"), ("share.delivery.count.limit", "2")];
    configure(&client, "billing", &letters).await;
    client.append("orders", 0, &[b"good", b"poison", b"good"]).await.expect("it is stored");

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
    let (code, told) = highwater(&broker, &work);
    assert_eq!(
        (code, told.contains("2 records are done; 1 came back, 1 given up")),
        (Some(0), true),
        "{told}"
    );
    let deadline = Instant::now() + PATIENCE;
    let letter = loop {
        let (_, told) = highwater(&broker, &["dlq", "show", "dlq.billing", "--json"]);
        if told.contains("poison") {
            break told;
        }
        assert!(Instant::now() < deadline, "no letter: {told}\n{}", broker.log());
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    for part in
        [r#""from_topic":"orders""#, r#""from_offset":1"#, r#""group":"billing""#, r#""deliveries":2"#]
    {
        assert!(letter.contains(part), "{part}: {letter}");
    }

    let (_, told) = highwater(&broker, &["dlq", "redrive", "dlq.billing", "--dry-run"]);
    assert!(told.contains("1 record would go back"), "{told}");
    let (code, told) = highwater(&broker, &["dlq", "redrive", "dlq.billing"]);
    assert_eq!((code, told.contains("1 record went back")), (Some(0), true), "{told}");
    let (_, told) = highwater(&broker, &["dlq", "redrive", "dlq.billing"]);
    assert!(told.contains("0 records went back"), "it goes on behind the last one: {told}");
    let mended = ["work", "orders", "--group", "billing", "--idle", "2", "--", "grep", "-q", "poison"];
    let (_, told) = highwater(&broker, &mended);
    assert!(told.contains("1 record is done; 0 came back"), "{told}");
    assert!(!told.contains("has no dead-letter queue"), "{told}");
    let (_, told) =
        highwater(&broker, &["work", "orders", "--group", "forgetful", "--idle", "1", "--", "true"]);
    assert!(told.contains("group forgetful has no dead-letter queue"), "{told}");
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_letter_goes_back_once_whoever_picked_it() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    configure(&client, "billing", &[("errors.deadletterqueue.topic.name", "dlq.billing")]).await;
    client.append("orders", 0, &[b"one", b"two", b"three"]).await.expect("it is stored");
    let work =
        ["work", "orders", "-g", "billing", "--from-beginning", "--reject", "--idle", "2", "--", "false"];
    let (_, told) = highwater(&broker, &work);
    assert!(told.contains("3 given up"), "{told}");
    let deadline = Instant::now() + PATIENCE;
    while !highwater(&broker, &["dlq", "list", "--json"]).1.contains(r#""letters":3,"waiting":3"#) {
        assert!(Instant::now() < deadline, "letters are missing\n{}", broker.log());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let redrive = |more: &[&str]| highwater(&broker, &[&["dlq", "redrive", "dlq.billing"], more].concat()).1;
    let missing = redrive(&["--at", "0:1", "--at", "0:99"]);
    assert!(missing.contains("no dead-letter record at 0:99"), "{missing}");
    assert!(redrive(&["--at", "0:1"]).contains("1 record went back"));
    let again = redrive(&["--at", "0:1"]);
    assert!(again.contains("0 records went back\n1 dead-letter record was sent back before"), "{again}");
    let (_, told) = highwater(&broker, &["dlq", "show", "dlq.billing"]);
    assert_eq!((told.matches("(sent back)").count(), told.contains("0:1 (sent back)")), (1, true), "{told}");
    assert!(highwater(&broker, &["dlq", "list"]).1.contains("NOT SENT BACK"));
    let rest = redrive(&[]);
    assert!(rest.contains("2 records went back"), "all but the one that was picked: {rest}");
    assert!(redrive(&["--all", "--group", "billing"]).contains("3 records went back"));
    let stays = redrive(&["--all", "--redrives-max", "0"]);
    assert!(stays.contains("0 records went back\n3 records stay"), "{stays}");
    let (_, told) = highwater(&broker, &["dlq", "list", "--json"]);
    assert!(told.contains(r#""letters":3,"waiting":0"#), "{told}");
    broker.stop_cleanly();
}

/// One record is too large for the topic that the dead letters go to, and one only because it is not compressed there.
#[tokio::test]
async fn a_letter_that_is_too_large_holds_up_no_other() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    let own = [("errors.deadletterqueue.group.enable", "true"), ("max.message.bytes", "20000")];
    client.create_topic("dlq.own", 1, &own).await;
    configure(&client, "billing", &[("errors.deadletterqueue.topic.name", "dlq.own")]).await;
    let noise: Vec<u8> = (0..30_000u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    client.append("orders", 0, &[&noise]).await.expect("it is stored");
    client.append("orders", 0, &[b"small"]).await.expect("it is stored");
    let mut produce = launcher::command(&["produce", "orders", "--compression", "gzip", "--bootstrap"]);
    produce.arg(broker.address().to_string());
    launcher::ran(produce, &[b'z'; 100_000]).ok();

    let work =
        ["work", "orders", "-g", "billing", "--from-beginning", "--reject", "--idle", "2", "--", "false"];
    let (_, told) = highwater(&broker, &work);
    assert!(told.contains("3 given up"), "{told}");
    let deadline = Instant::now() + PATIENCE;
    loop {
        let (_, told) = highwater(&broker, &["dlq", "show", "dlq.own", "--json"]);
        let has = |offset: u32| told.contains(&format!(r#""from_offset":{offset},"#));
        if has(1) && has(2) {
            assert!(!has(0), "{told}");
            break;
        }
        assert!(Instant::now() < deadline, "letters are missing: {told}\n{}", broker.log());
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
fn whoever_may_not_read_the_settings_of_groups_is_told_so() {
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
    let told = |user: &str, words: &str| {
        let login = format!("-X sasl.mechanism=PLAIN -X sasl.username={user} -X sasl.password=pw");
        broker.command(&format!("{words} -X security.protocol=SASL_PLAINTEXT {login}"))
    };
    for group in ["open", "secret"] {
        told("admin", &format!("group alter {group} --config errors.deadletterqueue.topic.name=dlq.{group}"));
    }
    let lists = |parts: &[&str]| {
        let said = told("ada", "dlq list");
        assert!(parts.iter().all(|part| said.contains(part)) && !said.contains("no group has"), "{said}");
    };
    lists(&["CLUSTER_AUTHORIZATION_FAILED"]);
    told("admin", "acl allow -u ada -o describe-configs --cluster");
    lists(&["2 groups are left out", "GROUP_AUTHORIZATION_FAILED"]);
    told("admin", "acl allow -u ada -o all -g open -t dlq.open");
    lists(&["1 group is left out", "dlq.open"]);
}

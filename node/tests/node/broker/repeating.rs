//! Every command of `highwater cluster` can be interrupted and typed again, and ends where one run would have ended.

use super::client::Client;
use super::harness::{Broker, PATIENCE, Serve};
use super::quorum::{cli, done, three_nodes, until, voters};
use crate::launcher::program;
use crate::retry::{Retry, ensure};
use serde_json::{Value, json};
use std::process::{Child, Stdio};
use std::time::Duration;

/// At this rate the records of [`heavy`] do not arrive while a test runs.
const CRAWL: &str = "--throttle 1";
const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_LIST: &str = "follower.replication.throttled.replicas";

fn run(at: &Broker, line: &str) -> String {
    done(at, &line.split(' ').collect::<Vec<_>>())
}

fn json(at: &Broker, line: &str) -> Value {
    serde_json::from_str(&run(at, &format!("{line} --json"))).expect("one JSON document")
}

/// Waits until the node that is asked has heard of a change.
fn shows(at: &Broker, line: &str, is_so: impl Fn(&Value) -> bool) {
    let words: Vec<&str> = line.split(' ').chain(["--json"]).collect();
    until(at, &words, |said| is_so(&serde_json::from_str(said).expect("one JSON document")));
}

fn begin(at: &Broker, line: &str) -> Child {
    let mut command = program();
    command.args(line.split(' ')).args(["--bootstrap", &at.address().to_string()]);
    command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the command starts")
}

fn kill(mut command: Child) {
    command.kill().expect("it is our child");
    command.wait().expect("it ends");
}

/// Kills a command ever later, then lets it run to its end, and types it once more. Answers what it said last.
fn stubbornly(at: &Broker, line: &str) -> String {
    for ms in [10, 20, 30, 45, 70, 110] {
        let command = begin(at, line);
        std::thread::sleep(Duration::from_millis(ms));
        kill(command);
    }
    run(at, line);
    run(at, line)
}

fn has_replicas(at: &Broker, topic: &str, expected: &Value) {
    shows(at, &format!("topic describe {topic}"), |told| {
        let partitions = told["topics"][0]["partitions"].as_array().expect("a list").iter();
        partitions.map(|partition| partition["replicas"].clone()).collect::<Value>() == *expected
    });
}

fn moving(at: &Broker) -> usize {
    json(at, "cluster reassign --list")["moves"].as_array().expect("a list").len()
}

/// A topic with one replica of each partition on the first node, and more records than a first fetch takes.
async fn heavy(at: &Broker, topic: &str, partitions: i32) {
    run(at, &format!("topic create {topic} --partitions {partitions} --replication-factor 1"));
    run(at, &format!("cluster reassign {topic} --to 1"));
    let client = Client::connect(at.address()).await;
    for partition in 0..partitions {
        for _ in 0..4 {
            client.append(topic, partition, &[&vec![b'x'; 900_000]]).await.expect("it is stored");
        }
    }
}

/// Waits until the first node's rate and the followers' list of `large` are these.
async fn is_throttled(at: &Broker, rate: Option<&str>, list: &str) {
    let client = Client::connect(at.address()).await;
    let attempt = async || {
        let its_rate =
            client.broker_config("1", LEADER_RATE).await.filter(|rate| *rate != i64::MAX.to_string());
        let its_list = client.topic_config("large", FOLLOWER_LIST).await.unwrap_or_default();
        ensure((its_rate.as_deref(), its_list.as_str()) == (rate, list), || {
            format!("{its_rate:?} and {its_list:?} are not {rate:?} and {list:?}")
        })
    };
    Retry::within(PATIENCE).interval_ms(20).run_async(attempt).await;
}

#[tokio::test]
async fn moves_and_their_throttles_outlive_their_commands() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let [one, _two, _three] = three_nodes(&dirs);
    heavy(&one, "large", 2).await;
    heavy(&one, "small", 1).await;
    moves_share_a_throttle(&one).await;
    moves_are_cancelled(&one).await;
    a_move_is_typed_again(&one).await;
}

async fn moves_share_a_throttle(one: &Broker) {
    for partition in [0, 1] {
        run(one, &format!("cluster reassign large --partition {partition} --to 2 {CRAWL} --no-wait"));
    }
    is_throttled(one, Some("1"), "0:2,1:2").await;
    // It moves no records, so the large one has no time to arrive at its rate.
    run(one, "topic create empty --partitions 1 --replication-factor 3");
    run(one, "cluster reassign empty --to 1 --replication-factor 1 --throttle 2");
    is_throttled(one, Some("1"), "0:2,1:2").await;

    run(one, &format!("cluster reassign small --to 2 {CRAWL} --no-wait"));
    stubbornly(one, "cluster reassign small --unthrottle");
    has_replicas(one, "small", &json!([[2]]));
    is_throttled(one, Some("1"), "0:2,1:2").await;
}

async fn moves_are_cancelled(one: &Broker) {
    for (flags, message) in [
        ("lagre --cancel", "no topic"),
        ("large --partition 99 --cancel", "partition 99"),
        ("large --partition 99 --unthrottle", "partition 99"),
        ("large --partition 99 --to 3", "partition 99"),
    ] {
        let output = begin(one, &format!("cluster reassign {flags}")).wait_with_output().expect("it ends");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(message), "{flags}: {stderr}");
    }
    run(one, "cluster reassign --cancel --dry-run");
    assert_eq!(moving(one), 2);
    let waiting = begin(one, "cluster reassign large --partition 1 --to 3");
    shows(one, "cluster reassign --list", |told| told["moves"][1]["adding"] == json!([3]));
    run(one, "cluster reassign large --partition 1 --cancel");
    let ended = waiting.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(!ended.status.success() && said.contains("cancelled or replaced the move of large-1"), "{said}");
    is_throttled(one, Some("1"), "0:2").await;

    stubbornly(one, "cluster reassign --cancel");
    has_replicas(one, "large", &json!([[1], [1]]));
    is_throttled(one, None, "").await;
}

async fn a_move_is_typed_again(one: &Broker) {
    let slow = begin(one, &format!("cluster reassign large --to 2,3 {CRAWL}"));
    shows(one, "cluster reassign --list", |told| {
        told["moves"].as_array().is_some_and(|moves| moves.len() == 2)
    });
    kill(slow);
    // Other plans count these partitions with one replica, too.
    run(one, "cluster rebalance-leaders");
    assert_eq!(json(one, "cluster decommission 1 --dry-run")["partitions"], 3, "those of large and empty");
    let targets: Value = json(one, "cluster reassign large --to 2,3 --dry-run")["moves"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|planned| planned["to"].clone())
        .collect();
    assert!([json!([[2], [3]]), json!([[3], [2]])].contains(&targets), "{targets}");
    stubbornly(one, "cluster reassign large --to 2,3 --throttle 900000000");
    has_replicas(one, "large", &targets);
    is_throttled(one, None, "").await;

    // The command is gone before its move ends.
    run(one, "cluster reassign large --to 1 --throttle 900000000 --no-wait");
    has_replicas(one, "large", &json!([[1], [1]]));
    run(one, "cluster reassign large --to 1 --throttle 900000000");
    is_throttled(one, None, "").await;
}

#[tokio::test]
async fn commands_about_nodes_end_where_one_run_would_have() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let [one, two, three] = three_nodes(&dirs);
    run(&one, "topic create riders --partitions 3 --replication-factor 2");
    for reading in ["nodes", "quorum", "leaders", "features", "under-replicated --wait 60"] {
        kill(begin(&one, &format!("cluster {reading}")));
        run(&one, &format!("cluster {reading}"));
    }
    leaders_move(&one);
    stubbornly(&one, "cluster features downgrade share.version=0");
    stubbornly(&one, "cluster features upgrade share.version=1");
    stubbornly(&one, "cluster features upgrade");
    assert_eq!(stubbornly(&one, "cluster remove-voter 3"), "voters: 1,2\n");
    assert_eq!(stubbornly(&one, "cluster add-voter 3"), "voters: 1,2,3\n");

    three.kill();
    let disk = tempfile::tempdir().expect("a directory");
    let controllers = format!("1@{}", one.told("peer").expect("a peer listener"));
    let three =
        Serve::at(disk.path()).args(["--node-id", "3", "--initial-controllers", &controllers]).start();
    a_disk_is_replaced(&one);
    a_node_leaves(&one, three).await;
    drop(two);
}

fn leaders_move(one: &Broker) {
    let leads = |expected: [u64; 3]| {
        shows(one, "cluster leaders", |told| {
            [0, 1, 2].map(|at| told["brokers"][at]["leads"].as_u64()) == expected.map(Some)
        });
    };
    assert!(stubbornly(one, "cluster drain 2").contains("leads nothing"));
    stubbornly(one, "cluster undrain 2");
    stubbornly(one, "cluster elect --all");
    stubbornly(one, "cluster rebalance-leaders");
    leads([1, 1, 1]);
}

fn a_disk_is_replaced(one: &Broker) {
    assert!(stubbornly(one, "cluster replace 3").contains("votes again"));
    assert_eq!(voters(&run(one, "cluster quorum")), 3);

    // What it leaves if it is killed between taking the old vote and giving the new one. The controller goes on from there.
    run(one, "cluster remove-voter 3");
    run(one, "config set --broker 3 highwater.broker.replacing=true");
    until(one, &["cluster", "quorum"], |said| voters(said) == 3);
    assert!(run(one, "cluster replace 3").contains("votes again"));
}

async fn a_node_leaves(one: &Broker, three: Broker) {
    // Node 3 is about to get a replica, and will not keep it.
    heavy(one, "large", 1).await;
    run(one, &format!("cluster reassign large --to 3 {CRAWL} --no-wait"));
    assert!(stubbornly(one, "cluster decommission 3").contains("holds nothing any more"));
    has_replicas(one, "large", &json!([[1]]));
    shows(one, "topic describe riders", |told| {
        let mut partitions = told["topics"][0]["partitions"].as_array().expect("a list").iter();
        partitions.all(|partition| [json!([1, 2]), json!([2, 1])].contains(&partition["replicas"]))
    });
    three.stop_cleanly();
    shows(one, "cluster nodes", |told| told["nodes"][2]["state"] == "fenced");
    assert_eq!(stubbornly(one, "cluster decommission 3"), "node 3 is forgotten\n");
    assert!(cli(one, &["cluster", "drain", "3"]).is_err_and(|said| said.contains("no broker 3")));
}

#[test]
fn a_wait_for_replicas_outlasts_the_restart_of_its_broker() {
    let dir = tempfile::tempdir().expect("a directory");
    let address = crate::ports::lasting_address();
    let mut gate = program();
    gate.args(["cluster", "under-replicated", "--wait", "100", "--bootstrap", &address]);
    let mut gate = gate.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the command starts");
    let mut said = std::io::BufRead::lines(std::io::BufReader::new(gate.stderr.as_mut().expect("a pipe")));
    let first = said.next().expect("it says something").expect("text");
    assert!(first.contains("no broker answers"), "{first}");
    let _broker = Serve::at(dir.path()).listen(&address).start();
    assert!(gate.wait().expect("it ends").success());
}

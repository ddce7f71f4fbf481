//! Every `highwater cluster` command can be interrupted and rerun, with the same result as a single run.

use super::client::Client;
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::quorum::{count_voters, run_ok, start_three_voters, try_run, wait_for_output};
use crate::launcher::program;
use crate::retry::{Retry, ensure};
use serde_json::{Value, json};
use std::process::{Child, Stdio};
use std::time::Duration;

/// At this rate, a topic from [`create_large_topic`] cannot finish moving during a test.
const MIN_THROTTLE: &str = "--throttle 1";
const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_LIST: &str = "follower.replication.throttled.replicas";

fn run(broker: &Broker, line: &str) -> String {
    run_ok(broker, &line.split(' ').collect::<Vec<_>>())
}

fn json(broker: &Broker, line: &str) -> Value {
    serde_json::from_str(&run(broker, &format!("{line} --json"))).expect("one JSON document")
}

/// Repeats a command until its JSON output satisfies `condition`, because the node may have stale metadata.
fn wait_for_json(broker: &Broker, line: &str, condition: impl Fn(&Value) -> bool) {
    let args: Vec<&str> = line.split(' ').chain(["--json"]).collect();
    wait_for_output(broker, &args, |output| {
        condition(&serde_json::from_str(output).expect("one JSON document"))
    });
}

fn spawn(broker: &Broker, line: &str) -> Child {
    let mut command = program();
    command.args(line.split(' ')).args(["--bootstrap", &broker.address().to_string()]);
    command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the command starts")
}

fn kill(mut command: Child) {
    command.kill().expect("the process is a child of the test");
    command.wait().expect("the wait completes");
}

/// Kills a command after increasing delays, then runs it to completion twice. Returns the last output.
fn run_with_interruptions(broker: &Broker, line: &str) -> String {
    for ms in [10, 20, 30, 45, 70, 110] {
        let command = spawn(broker, line);
        std::thread::sleep(Duration::from_millis(ms));
        kill(command);
    }
    run(broker, line);
    run(broker, line)
}

fn wait_for_replicas(broker: &Broker, topic: &str, expected: &Value) {
    wait_for_json(broker, &format!("topic describe {topic}"), |report| {
        let partitions = report["topics"][0]["partitions"].as_array().expect("a list").iter();
        partitions.map(|partition| partition["replicas"].clone()).collect::<Value>() == *expected
    });
}

fn reassignment_count(broker: &Broker) -> usize {
    json(broker, "cluster reassign --list")["moves"].as_array().expect("a list").len()
}

/// Creates a topic whose only replicas are on node 1, with more data in each partition than one fetch returns.
async fn create_large_topic(broker: &Broker, topic: &str, partitions: i32) {
    run(broker, &format!("topic create {topic} --partitions {partitions} --replication-factor 1"));
    run(broker, &format!("cluster reassign {topic} --to 1"));
    let client = Client::connect(broker.address()).await;
    for partition in 0..partitions {
        for _ in 0..4 {
            client.append(topic, partition, &[&vec![b'x'; 900_000]]).await.expect("the write succeeds");
        }
    }
}

/// Waits until node 1 has the leader throttle `rate`, and the topic `large` has the throttled followers `list`.
async fn wait_for_throttle(broker: &Broker, rate: Option<&str>, list: &str) {
    let client = Client::connect(broker.address()).await;
    let attempt = async || {
        let actual_rate =
            client.broker_config("1", LEADER_RATE).await.filter(|rate| *rate != i64::MAX.to_string());
        let actual_list = client.topic_config("large", FOLLOWER_LIST).await.unwrap_or_default();
        ensure((actual_rate.as_deref(), actual_list.as_str()) == (rate, list), || {
            format!("{actual_rate:?} and {actual_list:?} are not {rate:?} and {list:?}")
        })
    };
    Retry::within(TEST_TIMEOUT).interval_ms(20).run_async(attempt).await;
}

#[tokio::test]
async fn reassignments_and_throttles_survive_interrupted_commands() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let [one, _two, _three] = start_three_voters(&dirs);
    create_large_topic(&one, "large", 2).await;
    create_large_topic(&one, "small", 1).await;
    moves_share_a_throttle(&one).await;
    moves_are_cancelled(&one).await;
    a_move_is_rerun(&one).await;
}

async fn moves_share_a_throttle(one: &Broker) {
    for partition in [0, 1] {
        run(one, &format!("cluster reassign large --partition {partition} --to 2 {MIN_THROTTLE} --no-wait"));
    }
    wait_for_throttle(one, Some("1"), "0:2,1:2").await;
    // This reassignment moves no records, so its rate applies too briefly for the large one to finish.
    run(one, "topic create empty --partitions 1 --replication-factor 3");
    run(one, "cluster reassign empty --to 1 --replication-factor 1 --throttle 2");
    wait_for_throttle(one, Some("1"), "0:2,1:2").await;

    run(one, &format!("cluster reassign small --to 2 {MIN_THROTTLE} --no-wait"));
    run_with_interruptions(one, "cluster reassign small --unthrottle");
    wait_for_replicas(one, "small", &json!([[2]]));
    wait_for_throttle(one, Some("1"), "0:2,1:2").await;
}

async fn moves_are_cancelled(one: &Broker) {
    for (flags, message) in [
        ("lagre --cancel", "no topic"),
        ("large --partition 99 --cancel", "partition 99"),
        ("large --partition 99 --unthrottle", "partition 99"),
        ("large --partition 99 --to 3", "partition 99"),
    ] {
        let output =
            spawn(one, &format!("cluster reassign {flags}")).wait_with_output().expect("the wait completes");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(message), "{flags}: {stderr}");
    }
    run(one, "cluster reassign --cancel --dry-run");
    assert_eq!(reassignment_count(one), 2);
    let waiting = spawn(one, "cluster reassign large --partition 1 --to 3");
    wait_for_json(one, "cluster reassign --list", |report| report["moves"][1]["adding"] == json!([3]));
    run(one, "cluster reassign large --partition 1 --cancel");
    let result = waiting.wait_with_output().expect("the wait completes");
    let text = String::from_utf8_lossy(&result.stderr);
    assert!(!result.status.success() && text.contains("cancelled or replaced the move of large-1"), "{text}");
    wait_for_throttle(one, Some("1"), "0:2").await;

    run_with_interruptions(one, "cluster reassign --cancel");
    wait_for_replicas(one, "large", &json!([[1], [1]]));
    wait_for_throttle(one, None, "").await;
}

async fn a_move_is_rerun(one: &Broker) {
    let slow = spawn(one, &format!("cluster reassign large --to 2,3 {MIN_THROTTLE}"));
    wait_for_json(one, "cluster reassign --list", |report| {
        report["moves"].as_array().is_some_and(|moves| moves.len() == 2)
    });
    kill(slow);
    // Other plans count these partitions with one replica, too.
    run(one, "cluster rebalance-leaders");
    assert_eq!(
        json(one, "cluster decommission 1 --dry-run")["partitions"],
        3,
        "the partitions of `large` and `empty`"
    );
    let targets: Value = json(one, "cluster reassign large --to 2,3 --dry-run")["moves"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|planned| planned["to"].clone())
        .collect();
    assert!([json!([[2], [3]]), json!([[3], [2]])].contains(&targets), "{targets}");
    run_with_interruptions(one, "cluster reassign large --to 2,3 --throttle 900000000");
    wait_for_replicas(one, "large", &targets);
    wait_for_throttle(one, None, "").await;

    // The command exits before its reassignment completes.
    run(one, "cluster reassign large --to 1 --throttle 900000000 --no-wait");
    wait_for_replicas(one, "large", &json!([[1], [1]]));
    run(one, "cluster reassign large --to 1 --throttle 900000000");
    wait_for_throttle(one, None, "").await;
}

#[tokio::test]
async fn node_commands_are_idempotent_after_interruptions() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let [one, two, three] = start_three_voters(&dirs);
    run(&one, "topic create riders --partitions 3 --replication-factor 2");
    for query in ["nodes", "quorum", "leaders", "features", "under-replicated --wait 60"] {
        kill(spawn(&one, &format!("cluster {query}")));
        run(&one, &format!("cluster {query}"));
    }
    leaders_move(&one);
    run_with_interruptions(&one, "cluster features downgrade share.version=0");
    run_with_interruptions(&one, "cluster features upgrade share.version=1");
    run_with_interruptions(&one, "cluster features upgrade");
    assert_eq!(run_with_interruptions(&one, "cluster remove-voter 3"), "voters: 1,2\n");
    assert_eq!(run_with_interruptions(&one, "cluster add-voter 3"), "voters: 1,2,3\n");

    three.kill();
    let disk = tempfile::tempdir().expect("a directory");
    let controllers = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let three =
        Serve::at(disk.path()).args(["--node-id", "3", "--initial-controllers", &controllers]).start();
    a_disk_is_replaced(&one);
    a_node_leaves(&one, three).await;
    drop(two);
}

fn leaders_move(one: &Broker) {
    let wait_for_leader_counts = |expected: [u64; 3]| {
        wait_for_json(one, "cluster leaders", |report| {
            [0, 1, 2].map(|index| report["brokers"][index]["leads"].as_u64()) == expected.map(Some)
        });
    };
    assert!(run_with_interruptions(one, "cluster drain 2").contains("leads nothing"));
    run_with_interruptions(one, "cluster undrain 2");
    run_with_interruptions(one, "cluster elect --all");
    run_with_interruptions(one, "cluster rebalance-leaders");
    wait_for_leader_counts([1, 1, 1]);
}

fn a_disk_is_replaced(one: &Broker) {
    assert!(run_with_interruptions(one, "cluster replace 3").contains("votes again"));
    assert_eq!(count_voters(&run(one, "cluster quorum")), 3);

    // Reproduce a kill between removing the old voter and adding the new one. The controller completes the replacement.
    run(one, "cluster remove-voter 3");
    run(one, "config set --broker 3 highwater.broker.replacing=true");
    wait_for_output(one, &["cluster", "quorum"], |output| count_voters(output) == 3);
    assert!(run(one, "cluster replace 3").contains("votes again"));
}

async fn a_node_leaves(one: &Broker, three: Broker) {
    // Node 3 is about to get a replica, and will not keep it.
    create_large_topic(one, "large", 1).await;
    run(one, &format!("cluster reassign large --to 3 {MIN_THROTTLE} --no-wait"));
    assert!(run_with_interruptions(one, "cluster decommission 3").contains("holds nothing any more"));
    wait_for_replicas(one, "large", &json!([[1]]));
    wait_for_json(one, "topic describe riders", |report| {
        let mut partitions = report["topics"][0]["partitions"].as_array().expect("a list").iter();
        partitions.all(|partition| [json!([1, 2]), json!([2, 1])].contains(&partition["replicas"]))
    });
    three.stop_cleanly();
    wait_for_json(one, "cluster nodes", |report| report["nodes"][2]["state"] == "fenced");
    assert_eq!(run_with_interruptions(one, "cluster decommission 3"), "nothing was changed\n");
    assert!(try_run(one, &["cluster", "drain", "3"]).is_err_and(|output| output.contains("no broker 3")));
}

#[test]
fn a_wait_for_replicas_outlasts_the_restart_of_its_broker() {
    let dir = tempfile::tempdir().expect("a directory");
    let address = crate::ports::stable_address();
    let mut waiter = program();
    waiter.args(["cluster", "under-replicated", "--wait", "100", "--bootstrap", &address]);
    let mut waiter = waiter.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the command starts");
    let mut output =
        std::io::BufRead::lines(std::io::BufReader::new(waiter.stderr.as_mut().expect("a pipe")));
    let first = output.next().expect("the command prints a line").expect("text");
    assert!(first.contains("no broker answers"), "{first}");
    let _broker = Serve::at(dir.path()).listen(&address).start();
    assert!(waiter.wait().expect("the wait completes").success());
}

//! Automatic voters and `highwater cluster decommission`, with real processes.

use super::harness::{Broker, Serve};
use super::lost_quorum::{wait_for_records, write};
use super::quorum::{run_ok, try_run, wait_for_output};
use std::path::Path;

fn node(dir: &Path, id: &str) -> Serve {
    Serve::at(&dir.join(id)).args(["--node-id", id, "--peer-listen", "127.0.0.1:0"])
}

fn join(node: Serve, founder: &Broker) -> Broker {
    let controllers = format!("1@{}", founder.ready_value("peer").expect("a peer listener"));
    node.args(["--initial-controllers", &controllers]).start()
}

fn voter_ids(quorum_json: &str) -> Vec<i64> {
    let quorum: serde_json::Value = serde_json::from_str(quorum_json).expect("one document");
    let voters =
        quorum["members"].as_array().expect("a list").iter().filter(|member| member["role"] != "observer");
    voters.map(|member| member["id"].as_i64().expect("an id")).collect()
}

const QUORUM: &[&str] = &["cluster", "quorum", "--json"];

#[test]
fn a_growing_cluster_gets_three_voters_and_keeps_them_without_its_founder() {
    let dir = tempfile::tempdir().expect("a directory");
    let one = node(dir.path(), "1").start();
    let [two, _three] = ["2", "3"].map(|id| join(node(dir.path(), id), &one));
    wait_for_output(&two, QUORUM, |output| voter_ids(output) == [1, 2, 3]);
    assert_eq!(run_ok(&two, &["cluster", "add-voter", "3"]), "voters: 1,2,3\n");

    let _four = join(node(dir.path(), "4"), &one);
    assert!(run_ok(&two, &["cluster", "decommission", "1"]).contains("holds nothing any more"));
    assert_eq!(voter_ids(&run_ok(&two, QUORUM)), [2, 3, 4]);

    // The new node's flags list only node 1, which is no longer a voter.
    let five = join(node(dir.path(), "5"), &one);
    run_ok(&five, &["topic", "create", "orders", "--replication-factor", "4"]);
    one.stop_cleanly();
    wait_for_output(&two, &["cluster", "decommission", "1"], |output| output == "node 1 is forgotten\n");
}

#[test]
fn concurrent_decommissions_do_not_count_on_each_others_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let one = node(dir.path(), "1").start();
    let _others = ["2", "3", "4"].map(|id| join(node(dir.path(), id), &one));
    run_ok(&one, &["topic", "create", "orders", "--partitions", "4", "--replication-factor", "3"]);
    let results = std::thread::scope(|scope| {
        let one = &one;
        let commands =
            ["3", "4"].map(|id| scope.spawn(move || try_run(one, &["cluster", "decommission", id])));
        commands.map(|command| command.join().expect("the thread does not panic"))
    });
    let errors = Vec::from_iter(results.iter().filter_map(|result| result.as_ref().err()));
    assert!(
        !errors.is_empty() && errors.iter().all(|error| error.contains("cannot be on 2 brokers")),
        "{results:?}"
    );
    let succeeded = results.len() - errors.len();
    wait_for_output(&one, &["cluster", "nodes"], |output| output.matches(" drained ").count() == succeeded);
}

#[test]
fn decommission_does_not_let_an_empty_replica_replace_a_stopped_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let one = node(dir.path(), "1").start();
    let two = join(node(dir.path(), "2"), &one);
    let create = "topic create solo --partitions 2 --replication-factor 1 --config unclean.leader.election.enable=true";
    run_ok(&one, &Vec::from_iter(create.split(' ')));
    two.stop_cleanly();
    wait_for_output(&one, &["cluster", "under-replicated"], |output| output.contains("none"));
    for command in ["cluster decommission 2", "cluster reassign solo --to 1"] {
        let refusal =
            try_run(&one, &Vec::from_iter(command.split(' '))).expect_err("the records would be lost");
        assert!(refusal.contains("an empty replica would take over"), "{refusal}");
    }

    let _two = join(node(dir.path(), "2"), &one);
    wait_for_output(&one, &["cluster", "decommission", "2"], |output| {
        output.contains("holds nothing any more")
    });
}

#[test]
fn a_partition_with_one_replica_accepts_writes_while_it_moves() {
    let dir = tempfile::tempdir().expect("a directory");
    let one = node(dir.path(), "1").set("min.insync.replicas=2").start();
    run_ok(&one, &["topic", "create", "solo", "--partitions", "1"]);
    // The target is down, so the move cannot complete.
    join(node(dir.path(), "2"), &one).stop_cleanly();
    run_ok(&one, &["cluster", "reassign", "solo", "--to", "2", "--no-wait", "--throttle", "1000"]);
    wait_for_output(&one, &["cluster", "under-replicated"], |output| output.contains("solo"));
    write(&one, "solo", "during the move");
    wait_for_records(&one, "solo", "during the move\n");
    let refusal = try_run(&one, &["cluster", "under-replicated", "--wait", "0"]).unwrap_err();
    assert!(
        refusal.contains("reassign --list") && refusal.contains("a throttle is set for solo-0"),
        "{refusal}"
    );
}

#[test]
fn replace_fails_for_a_node_that_does_not_run() {
    let refusal =
        try_run(&Serve::ephemeral().start(), &["cluster", "replace", "9", "--wait", "0"]).unwrap_err();
    assert!(refusal.contains("is it started"), "{refusal}");
}

#[test]
fn a_dedicated_controller_hands_its_vote_to_another() {
    let dir = tempfile::tempdir().expect("a directory");
    let controller = |id| node(dir.path(), id).listen("").set("process.roles=controller");
    let one = controller("1").start();
    let _three = join(controller("3"), &one);
    let broker = join(node(dir.path(), "2"), &one);
    assert!(run_ok(&broker, &["cluster", "decommission", "1"]).contains("stop it"));
    assert_eq!(voter_ids(&run_ok(&broker, QUORUM)), [3]);
    one.stop_cleanly();
    assert_eq!(run_ok(&broker, &["cluster", "decommission", "1"]), "node 1 is forgotten\n");
    run_ok(&broker, &["topic", "create", "orders"]);
}

#[test]
fn drain_and_decommission_count_the_topics_that_the_user_may_not_describe() {
    let broker = Serve::ephemeral()
        .set("authorizer.class.name=StandardAuthorizer")
        .set("allow.everyone.if.no.acl.found=true")
        .start();
    run_ok(&broker, &["topic", "create", "secret", "--partitions", "2"]);
    run_ok(&broker, &["acl", "allow", "-u", "owner", "-o", "all", "-t", "secret"]);
    wait_for_output(&broker, &["topic", "list"], |topics| !topics.contains("secret"));

    let refusal = try_run(&broker, &["cluster", "decommission", "1", "--dry-run"]).unwrap_err();
    assert!(refusal.contains("you may not describe") && !refusal.contains("secret"), "{refusal}");
    let refusal = try_run(&broker, &["cluster", "drain", "1", "--wait", "0"]).unwrap_err();
    assert!(refusal.contains("still leads 2 partitions"), "{refusal}");

    run_ok(&broker, &["acl", "allow", "-u", "owner", "-o", "all", "--cluster"]);
    let refusal = try_run(&broker, &["cluster", "under-replicated", "--wait", "0"]).unwrap_err();
    assert!(refusal.contains("neither the cluster nor any topic"), "{refusal}");
}

#[test]
fn decommission_keeps_the_node_whose_file_has_the_longest_retention() {
    let dir = tempfile::tempdir().expect("a directory");
    let one = node(dir.path(), "1").start();
    let two = join(node(dir.path(), "2").set("process.roles=broker").set("log.retention.ms=-1"), &one);
    run_ok(&one, &["cluster", "decommission", "2"]);
    two.stop_cleanly();
    wait_for_output(&one, &["cluster", "nodes"], |output| output.contains("fenced"));
    let error = try_run(&one, &["cluster", "decommission", "2"]).unwrap_err();
    assert!(error.contains("log.retention.ms changes from -1 to 604800000"), "{error}");
    assert_eq!(
        run_ok(&one, &["cluster", "decommission", "2", "--allow-weaker-settings"]),
        "node 2 is forgotten\n"
    );
}

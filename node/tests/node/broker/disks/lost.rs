//! Recovers partitions that have lost all their disks, with the commands that the error messages suggest.

use super::*;

/// Returns the backquoted command in `output` that starts with `prefix`, without the program name.
fn suggested_command<'a>(output: &'a str, prefix: &str) -> &'a str {
    let commands = output.split('`').filter_map(|part| part.strip_prefix("highwater "));
    commands.into_iter().find(|command| command.starts_with(prefix)).unwrap_or_else(|| panic!("{output}"))
}

/// Registers a schema, and returns its id.
fn register(broker: &Broker, root: &Path, subject: &str, schema: &str) -> i64 {
    let file = root.join("schema.avsc");
    std::fs::write(&file, schema).unwrap();
    parse_json(&run(broker, &format!("schema register {subject} {} --json", file.display())))["id"]
        .as_i64()
        .unwrap()
}

#[test]
fn a_registry_recovers_from_lost_disks_without_reusing_ids() {
    let (root, nodes) = (tempfile::tempdir().unwrap(), Nodes::new());
    let root = root.path();
    let serve = |id| nodes.in_dir(id, root).args(["--schemas", "127.0.0.1:0"]);
    let [one, _two, _three] = start_together([1, 2, 3].map(serve));
    let four = serve(4).start();
    assert_eq!(register(&one, root, "orders-value", "\"string\""), 1);
    let export = root.join("schemas.json");
    std::fs::write(&export, run(&one, "schema export")).unwrap();
    assert_eq!(register(&one, root, "rides-value", "\"int\""), 2);
    reassign(&one, "__schemas", &[4]);
    four.kill();
    std::fs::remove_dir_all(root.join("4")).unwrap();
    let _four = serve(4).start();

    assert!(run_failing(&one, "topic delete __schemas").contains("cluster elect __schemas --unclean"));
    let preview = run(&one, "cluster elect __schemas --unclean");
    assert!(
        preview.contains("up to all records") && preview.contains("highwater schema import"),
        "{preview}"
    );
    let error = run_failing(&one, "cluster elect --all --unclean --execute");
    run(&one, suggested_command(&error, "cluster elect __schemas"));
    wait_in_sync(&one);

    assert_eq!(register(&one, root, "fares-value", "\"long\""), 100_000_001);
    run(&one, &format!("schema import --from {}", export.display()));
    assert_eq!(register(&one, root, "orders-value", "\"string\""), 1);
    assert_eq!(register(&one, root, "tips-value", "\"float\""), 100_000_002);
}

#[test]
fn partitions_of_permanently_lost_nodes_restart_empty_on_other_nodes() {
    let (root, nodes) = (tempfile::tempdir().unwrap(), Nodes::new());
    let serve = |id| nodes.in_dir(id, root.path()).set("offsets.topic.num.partitions=1");
    let [one, _two, _three] = start_together([1, 2, 3].map(serve));
    let four = serve(4).start();
    create_topic_on(&one, "orders", &[4]);
    assert!(produce(&one, "orders", 3));
    let commit = "group reset-offsets readers --topic orders --to-latest --execute";
    run(&one, commit);
    reassign(&one, "__consumer_offsets", &[4]);
    four.kill();

    for topic in ["orders", "__consumer_offsets"] {
        wait_for_partition(&one, topic, |partition| partition["leader"].is_null());
        let output = run_failing(&one, &format!("cluster elect {topic} --unclean --execute"));
        run(&one, suggested_command(&output, "cluster reassign"));
        wait_for_partition(&one, topic, |partition| partition["replicas"] != json!([4]));
        let elected = run(&one, &format!("cluster elect {topic}:0 --unclean --execute"));
        assert_eq!(elected.contains("reset-offsets"), topic != "orders", "{elected}");
        wait_for_partition(&one, topic, |partition| partition["replicas"] == partition["isr"]);
    }
    assert_eq!(run(&one, "cluster reassign --list"), "nothing is on the move\n");
    assert!(produce(&one, "orders", 1));
    assert_eq!(count_records(&one, "orders"), 1);
    run(&one, commit);
}

#[test]
fn a_log_that_is_removed_or_shortened_after_a_kill_of_all_nodes_does_not_lead() {
    let (root, nodes) = (tempfile::tempdir().unwrap(), Nodes::new());
    // With `min.insync.replicas=1`, only the last node to return counts as complete, and that may be node 1.
    let serve = |id| nodes.in_dir(id, root.path()).set("min.insync.replicas=2");
    let start = || start_together([1, 2, 3].map(serve));
    let brokers = start();
    for topic in ["removed", "shortened"] {
        create_topic_on(&brokers[0], topic, &[1, 2, 3]);
        (0..3).for_each(|_| assert!(produce(&brokers[0], topic, 10)));
    }
    brokers.into_iter().for_each(Broker::kill);
    std::fs::remove_dir_all(root.path().join("1/removed-0")).unwrap();
    let segment = root.path().join("1/shortened-0/00000000000000000000.log");
    std::fs::File::options().write(true).open(segment).unwrap().set_len(15_000).unwrap();

    let [one, _two, _three] = start();
    one.wait_for_log("files were removed or shortened");
    wait_in_sync(&one);
    assert_eq!(["removed", "shortened"].map(|topic| count_records(&one, topic)), [30, 30]);
}

#[test]
fn a_sole_log_that_is_removed_under_a_running_node_is_reported_and_stays_offline() {
    let root = tempfile::tempdir().unwrap();
    let serve = || Serve::at(root.path()).set("log.flush.offset.checkpoint.interval.ms=600000");
    let broker = serve().start();
    run(&broker, "topic create sole --partitions 1");
    assert!(produce(&broker, "sole", 10));
    std::fs::remove_dir_all(root.path().join("sole-0")).unwrap();
    crate::broker::quorum::wait_for_output(&broker, &["cluster", "nodes"], |output| {
        output.contains("the files of 1 of its replicas were removed")
    });

    broker.kill();
    serve().start().wait_for_log("the partition stays offline");
}

#[test]
fn a_node_that_created_its_own_cluster_cannot_start_as_a_member_of_another() {
    let (root, nodes) = (tempfile::tempdir().unwrap(), Nodes::new());
    Serve::at(&root.path().join("3")).args(["--node-id", "3"]).start().stop_cleanly();
    let (code, output) = nodes.in_dir(3, root.path()).start_and_fail();
    assert_eq!(code, Some(1), "{output}");
    assert!(
        output.contains("has founded a cluster of its own") && output.contains("empty directory"),
        "{output}"
    );
}

#[test]
fn an_unclean_election_lowers_the_offsets_of_the_lost_records() {
    let root = tempfile::tempdir().unwrap();
    let nodes = Nodes::new();
    let serve = |id| nodes.in_dir(id, root.path()).set("offsets.topic.num.partitions=1");
    let [one, _two, _three] = start_together([1, 2, 3].map(serve));
    run(&one, "topic create other");
    run(&one, "group reset-offsets readers --topic other --to-latest --execute");
    let four = serve(4).start();
    create_topic_on(&one, "orders", &[4]);
    assert!(produce(&one, "orders", 3));
    run(&one, "group reset-offsets readers --topic orders --to-latest --execute");
    four.kill();
    std::fs::remove_dir_all(root.path().join("4")).unwrap();
    let _four = serve(4).start();

    run(&one, "cluster elect orders --unclean --execute");
    assert!(produce(&one, "orders", 5));
    wait_for_output(&one, &["group", "describe", "readers"], |output| output.contains("5 records behind"));
}

#[test]
fn a_node_whose_data_directory_is_removed_hands_over_its_partitions() {
    let root = tempfile::tempdir().unwrap();
    let nodes = Nodes::new();
    let [one, _two, _three] = start_together([1, 2, 3].map(|id| nodes.in_dir(id, root.path())));
    create_topic_on(&one, "orders", &[3, 1]);
    run(&one, "cluster elect orders");
    wait_for_partition(&one, "orders", |partition| partition["leader"] == 3);
    std::fs::rename(root.path().join("3"), root.path().join("elsewhere")).unwrap();
    wait_for_partition(&one, "orders", |partition| partition["leader"] == 1);
    assert!(run_failing(&one, "cluster drain 1 --strict").contains("its data directory was removed"));
}

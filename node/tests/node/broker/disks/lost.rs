//! Partitions whose disks are all lost come back by the commands that the messages name.

use super::*;

/// The command in backticks that begins so, without the program's name.
fn named<'a>(said: &'a str, beginning: &str) -> &'a str {
    let commands = said.split('`').filter_map(|part| part.strip_prefix("highwater "));
    commands.into_iter().find(|command| command.starts_with(beginning)).unwrap_or_else(|| panic!("{said}"))
}

/// Registers a schema; its id.
fn register(at: &Broker, root: &Path, subject: &str, schema: &str) -> i64 {
    let file = root.join("schema.avsc");
    std::fs::write(&file, schema).unwrap();
    parsed(&run(at, &format!("schema register {subject} {} --json", file.display())))["id"].as_i64().unwrap()
}

#[test]
fn a_registry_whose_disks_are_lost_comes_back_and_gives_no_id_twice() {
    let (root, nodes) = (tempfile::tempdir().unwrap(), Nodes::new());
    let root = root.path();
    let serve = |id| nodes.in_dir(id, root).args(["--schemas", "127.0.0.1:0"]);
    let [one, _two, _three] = start_together([1, 2, 3].map(serve));
    let four = serve(4).start();
    assert_eq!(register(&one, root, "orders-value", "\"string\""), 1);
    let export = root.join("schemas.json");
    std::fs::write(&export, run(&one, "schema export")).unwrap();
    assert_eq!(register(&one, root, "rides-value", "\"int\""), 2);
    place(&one, "__schemas", &[4]);
    four.kill();
    std::fs::remove_dir_all(root.join("4")).unwrap();
    let _four = serve(4).start();

    assert!(refused(&one, "topic delete __schemas").contains("cluster elect __schemas --unclean"));
    let shown = run(&one, "cluster elect __schemas --unclean");
    assert!(shown.contains("up to all records") && shown.contains("highwater schema import"), "{shown}");
    let unnamed = refused(&one, "cluster elect --all --unclean --execute");
    run(&one, named(&unnamed, "cluster elect __schemas"));
    until_whole(&one);

    assert_eq!(register(&one, root, "fares-value", "\"long\""), 100_000_001);
    run(&one, &format!("schema import --from {}", export.display()));
    assert_eq!(register(&one, root, "orders-value", "\"string\""), 1);
    assert_eq!(register(&one, root, "tips-value", "\"float\""), 100_000_002);
}

#[test]
fn partitions_whose_nodes_are_gone_for_good_begin_anew_elsewhere() {
    let (root, nodes) = (tempfile::tempdir().unwrap(), Nodes::new());
    let serve = |id| nodes.in_dir(id, root.path()).set("offsets.topic.num.partitions=1");
    let [one, _two, _three] = start_together([1, 2, 3].map(serve));
    let four = serve(4).start();
    topic_on(&one, "orders", &[4]);
    assert!(produce(&one, "orders", 3));
    let commit = "group reset-offsets readers --topic orders --to-latest --execute";
    run(&one, commit);
    place(&one, "__consumer_offsets", &[4]);
    four.kill();

    for topic in ["orders", "__consumer_offsets"] {
        until_partition(&one, topic, |partition| partition["leader"].is_null());
        let said = refused(&one, &format!("cluster elect {topic} --unclean --execute"));
        run(&one, named(&said, "cluster reassign"));
        until_partition(&one, topic, |partition| partition["replicas"] != json!([4]));
        let elected = run(&one, &format!("cluster elect {topic}:0 --unclean --execute"));
        assert_eq!(elected.contains("reset-offsets"), topic != "orders", "{elected}");
        until_partition(&one, topic, |partition| partition["replicas"] == partition["isr"]);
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
        topic_on(&brokers[0], topic, &[1, 2, 3]);
        (0..3).for_each(|_| assert!(produce(&brokers[0], topic, 10)));
    }
    brokers.into_iter().for_each(Broker::kill);
    std::fs::remove_dir_all(root.path().join("1/removed-0")).unwrap();
    let segment = root.path().join("1/shortened-0/00000000000000000000.log");
    std::fs::File::options().write(true).open(segment).unwrap().set_len(15_000).unwrap();

    let [one, _two, _three] = start();
    one.says("files were removed or shortened");
    until_whole(&one);
    assert_eq!(["removed", "shortened"].map(|topic| count_records(&one, topic)), [30, 30]);
}

#[test]
fn a_node_that_has_founded_a_cluster_of_its_own_does_not_pass_for_a_member() {
    let (root, nodes) = (tempfile::tempdir().unwrap(), Nodes::new());
    Serve::at(&root.path().join("3")).args(["--node-id", "3"]).start().stop_cleanly();
    let (code, said) = nodes.in_dir(3, root.path()).refused();
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("has founded a cluster of its own") && said.contains("empty directory"), "{said}");
}

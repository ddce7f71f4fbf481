//! `highwater cluster rebalance-replicas`, and the racks in a plan of `highwater cluster reassign`.

use super::*;

fn column(plan: &Value, name: &str) -> Vec<u64> {
    plan["nodes"].as_array().unwrap().iter().map(|node| node[name].as_u64().unwrap()).collect()
}

#[test]
fn a_new_node_gets_its_share_of_all_topics_after_a_plan_and_an_interruption() {
    let (root, nodes) = (tempfile::tempdir().unwrap(), Nodes::new());
    let serve = |id| nodes.in_dir(id, root.path()).set("offsets.topic.num.partitions=4");
    let [one, _two, _three] = start_together([1, 2, 3].map(serve));
    run(&one, "topic create orders --partitions 4 --replication-factor 3");
    assert!(produce(&one, "orders", 2000));
    run(&one, "group reset-offsets readers --topic orders --to-latest --execute");
    let four = serve(4).start();
    let plan = || parse_json(&run(&one, "cluster rebalance-replicas --json"));

    run(&one, "cluster drain 4");
    assert_eq!(plan()["copies"], 0);
    assert!(run(&one, "cluster rebalance-replicas").contains("node 4 is drained"));
    run(&one, "cluster undrain 4");
    let preview = plan();
    assert_eq!((&preview["copies"], &preview["executed"]), (&json!(6), &json!(false)), "{preview}");
    assert_eq!(
        (column(&preview, "replicas_after"), column(&preview, "preferred_after")),
        (vec![6; 4], vec![2; 4])
    );
    assert_eq!(column(&plan(), "replicas_before"), [8, 8, 8, 0], "a plan moves nothing");

    run(&one, "cluster rebalance-replicas --execute --throttle 10000 --no-wait");
    assert_eq!(column(&plan(), "replicas_after"), [6; 4], "ongoing reassignments count once");
    let result = parse_json(&run(&one, "cluster rebalance-replicas --execute --throttle 100000000 --json"));
    assert_eq!(result["done"], true);
    let after = plan();
    assert_eq!((&after["moves"], column(&after, "replicas_before")), (&json!([]), vec![6; 4]));
    assert!(!run(&one, "topic describe orders").contains("throttled"));
    assert_eq!(count_records(&one, "orders"), 2000);

    four.stop_cleanly();
    let output =
        wait_for_output(&one, &["cluster", "rebalance-replicas"], |output| output.contains("node 4 is down"));
    assert!(output.contains("highwater cluster decommission 4"), "{output}");
    run(&one, "cluster decommission 4");
    assert_eq!(column(&plan(), "replicas_before"), [8, 8, 8]);
}

#[test]
fn reassign_respects_the_rack_of_a_drained_or_stopped_broker() {
    let (root, nodes) = (tempfile::tempdir().unwrap(), Nodes::new());
    let serve = |(id, rack)| nodes.in_dir(id, root.path()).set(&format!("broker.rack={rack}"));
    let [one, two, _three] = start_together([(1, "a"), (2, "a"), (3, "b")].map(serve));
    run(&one, "topic create orders --partitions 6 --replication-factor 3");
    let assert_both_racks = || {
        let plan = parse_json(&run(
            &one,
            "cluster reassign orders --to 1,2,3 --replication-factor 2 --dry-run --json",
        ));
        let moves = plan["moves"].as_array().unwrap();
        let in_rack_b = moves.iter().filter(|row| row["to"].as_array().unwrap().contains(&json!(3)));
        assert_eq!(in_rack_b.count(), 6, "{plan}");
    };
    run(&one, "cluster drain 2");
    assert_both_racks();
    two.stop_cleanly();
    assert_both_racks();
}

//! `topic trim` and `group delete-offsets` delete only the selected records and offsets.

use super::harness::Broker;

#[test]
fn trim_requires_execute_and_deletes_only_the_selected_records() {
    let broker = Broker::start();
    broker.run("topic create orders --partitions 2 --config retention.ms=-1").ok();
    for partition in 0..2 {
        let record =
            |second| format!("{{\"partition\":{partition},\"timestamp\":{second}000,\"value\":\"x\"}}\n");
        broker
            .run_with(
                &format!("produce orders --from-json --partition {partition}"),
                String::from_iter((1..=4).map(record)).as_bytes(),
            )
            .ok();
    }
    let starts = || {
        let described = broker.run("topic describe orders --json").json();
        [0, 1].map(|at| described["topics"][0]["partitions"][at]["log_start_offset"].as_i64().unwrap())
    };
    assert!(broker.run("topic trim orders --all").ok().contains("would delete 8 records in 2 partitions"));
    broker.run("topic trim orders --execute").assert_exit(2, &["--all"]);
    broker.run("topic trim orders --before-offset 5 --execute").assert_exit(1, &["ends at offset 4"]);
    broker.run("topic trim ordres --all --execute").assert_exit(1, &["did you mean orders?"]);
    assert_eq!(starts(), [0, 0]);
    broker.run("topic trim orders:1 --before-offset 3 --execute").ok();
    assert_eq!(starts(), [0, 3]);
    let by_time = broker.run("topic trim orders --before-time 1970-01-01T00:00:03Z --execute --json").json();
    assert_eq!((by_time["records"].as_i64(), starts()), (Some(2), [2, 3]));
    broker.run("topic alter orders --config cleanup.policy=compact").ok();
    broker.run("topic trim orders --all").assert_exit(1, &["compact,delete"]);
}

#[test]
fn delete_offsets_keeps_the_offsets_of_other_topics() {
    let broker = Broker::start();
    broker.run("topic create orders riders").ok();
    for (group, kind) in [("billing", ""), ("mailers", " --share")] {
        broker
            .run(&format!(
                "group reset-offsets {group} --topic orders --topic riders --to-latest --execute{kind}"
            ))
            .ok();
        let delete = format!("group delete-offsets {group} --topic orders");
        broker.run(&format!("{delete}:0,7")).assert_exit(1, &["no offset in orders-7"]);
        assert_eq!(broker.run(&delete).ok(), format!("offset 0 of group {group} in orders-0 deleted\n"));
        broker.run(&delete).assert_exit(1, &["no offset in orders"]);
        let left = broker.run(&format!("group reset-offsets {group} --all-topics --to-current --export"));
        assert_eq!(left.ok(), "riders,0,0\n");
    }
}

//! A cluster of four nodes loses one permanently, and restores its redundancy automatically.

use super::{Cluster, Retry, TEST_TIMEOUT, ensure};
use serde_json::Value;

const TOPIC: &str = "orders";
const RECORDS_PER_WRITE: u32 = 50;

const SETTINGS: &[&str] = &[
    // The shortest delay that the default session timeout allows.
    "highwater.healing.delay.ms=18000",
    // The test must not depend on how full the host's disk is.
    "highwater.healing.disk.percent.max=100",
    "offsets.topic.num.partitions=4",
];

impl Cluster {
    fn json(&self, command: &str) -> Result<Value, String> {
        let args: Vec<_> = command.split(' ').chain(["--json"]).collect();
        Ok(serde_json::from_str(&self.try_run(&args, "")?).expect("the output is JSON"))
    }

    /// Checks that all partitions and the quorum have exactly the nodes 2, 3 and 4.
    fn check_redundant_without_node_1(&self) -> Result<(), String> {
        let are_survivors = |ids: &[Value]| ids.len() == 3 && ids.iter().all(|id| *id != 1);
        let described = self.json("topic describe orders __consumer_offsets")?;
        for partition in items(&described["topics"]).iter().flat_map(|topic| items(&topic["partitions"])) {
            let is_redundant =
                are_survivors(items(&partition["replicas"])) && are_survivors(items(&partition["isr"]));
            ensure(is_redundant, || format!("{partition}\n{:?}", self.json("cluster healing")))?;
        }
        let quorum = self.json("cluster quorum")?;
        let voters = items(&quorum["members"]).iter().filter(|member| member["role"] != "observer");
        ensure(are_survivors(&Vec::from_iter(voters.map(|voter| voter["id"].clone()))), || quorum.to_string())
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().unwrap_or_else(|| panic!("{list} is not a list"))
}

#[test]
fn four_nodes_survive_the_loss_of_one_and_later_of_another() {
    let mut cluster = Cluster::start_with(4, SETTINGS);
    cluster.run(&["topic", "create", TOPIC, "--partitions", "8", "--replication-factor", "3"], "");
    let mut acknowledged = 0;
    let mut write = |cluster: &Cluster| {
        cluster.produce(TOPIC, acknowledged..acknowledged + RECORDS_PER_WRITE);
        acknowledged += RECORDS_PER_WRITE;
    };
    write(&cluster);
    cluster.run(&["consume", TOPIC, "--from-beginning", "--group", "billing", "--count", "1"], "");
    Retry::within(TEST_TIMEOUT).run(|| {
        let forecast = cluster.try_run(&["cluster", "healing", "--without", "1"], "")?;
        ensure(forecast.contains("everything would fit"), || forecast.clone())
    });
    let refusal = cluster.json("cluster healing --without 9").expect_err("there is no such node");
    assert!(refusal.contains("node 9 is not a registered broker"), "{refusal}");

    cluster.kill(1);
    Retry::within(TEST_TIMEOUT * 2).interval_ms(200).run(|| {
        write(&cluster);
        cluster.check_redundant_without_node_1()
    });
    let status = Retry::within(TEST_TIMEOUT).run(|| cluster.json("cluster healing"));
    assert!(status["mode"] == "on" && items(&status["moves"]).is_empty(), "{status}");

    cluster.kill(2);
    write(&cluster);
    assert_eq!(cluster.consume(TOPIC), Vec::from_iter(0..acknowledged));
}

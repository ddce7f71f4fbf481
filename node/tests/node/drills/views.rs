//! Reads the cluster's partitions and voters from the JSON output of commands.

use super::drill::Drill;
use serde_json::Value;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    pub(super) topic: String,
    pub(super) index: i64,
    pub(super) leader: Option<i64>,
    pub(super) replicas: Vec<i64>,
    pub(super) isr: Vec<i64>,
}

impl Partition {
    pub(super) fn of(topic: &str, json: &Value) -> Self {
        let ids = |name: &str| items(&json[name]).iter().filter_map(Value::as_i64).collect();
        Self {
            topic: topic.to_owned(),
            index: json["partition"].as_i64().expect("a partition has a number"),
            leader: json["leader"].as_i64(),
            replicas: ids("replicas"),
            isr: ids("isr"),
        }
    }

    /// Returns the name of the partition's directory.
    pub(super) fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }
}

/// Returns the items of an array, or an empty slice for any other value.
pub(super) fn items(json: &Value) -> &[Value] {
    json.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a string without its quotes, or any other value as JSON.
pub(super) fn text(json: &Value) -> String {
    json.as_str().map_or_else(|| json.to_string(), str::to_owned)
}

/// Formats node ids as `1,2,3`.
pub(super) fn join_ids(nodes: &[i64]) -> String {
    nodes.iter().map(i64::to_string).collect::<Vec<_>>().join(",")
}

/// Returns the partitions of the space-separated `topics`.
pub(super) fn partitions(drill: &mut Drill, topics: &str) -> Option<Vec<Partition>> {
    let described = drill.query(&format!("topic describe {topics}"))?;
    let mut partitions = Vec::new();
    for topic in items(&described["topics"]) {
        let name = text(&topic["name"]);
        partitions.extend(items(&topic["partitions"]).iter().map(|json| Partition::of(&name, json)));
    }
    Some(partitions)
}

/// Returns the voters of the quorum, including those that are registered with a lost disk.
pub(super) fn voters(drill: &mut Drill) -> Option<Vec<i64>> {
    let quorum = drill.query("cluster quorum")?;
    let voters = items(&quorum["members"]).iter().filter(|member| member["role"] != "observer");
    Some(voters.filter_map(|member| member["id"].as_i64()).collect())
}

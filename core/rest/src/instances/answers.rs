//! The bodies of answers, in Confluent's form.

use super::{NamedOffset, NamedPartition};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Names a new instance, and its address below `base_url`.
pub fn created_json(base_url: &str, group: &str, name: &str) -> String {
    let [group, segment] = [group, name].map(|text| utf8_percent_encode(text, ESCAPED));
    json!({"instance_id": name, "base_uri": format!("{base_url}/consumers/{group}/instances/{segment}")})
        .to_string()
}

/// Lists the topics of a subscription.
pub fn subscription_json(topics: &[String]) -> String {
    json!({ "topics": topics }).to_string()
}

/// Lists the partitions that an instance reads.
pub fn assignment_json(partitions: &[NamedPartition]) -> String {
    let item = |at: &NamedPartition| json!({"topic": at.topic, "partition": at.index.0});
    json!({"partitions": partitions.iter().map(item).collect::<Value>()}).to_string()
}

/// Lists committed offsets.
pub fn offsets_json(offsets: &[NamedOffset]) -> String {
    let item = |NamedOffset { partition, offset, metadata }: &NamedOffset| json!({"topic": partition.topic, "partition": partition.index.0, "offset": offset.0, "metadata": metadata});
    json!({"offsets": offsets.iter().map(item).collect::<Value>()}).to_string()
}

//! Builds the response bodies for consumer instances, in the format of Confluent's REST Proxy.

use super::fencing::InstanceIncarnation;
use super::{NamedOffset, NamedPartition};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

/// The characters that are percent-encoded in a path segment: all except the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Builds the response to the creation of a consumer instance, with the instance's name and its URL under
/// `base_url`.
///
/// A URL with an incarnation names the group twice. It must start with `/consumers/GROUP/`, by which proxies route
/// and authorize requests. It must also end with Confluent's complete path, which clients expect.
pub fn created_json(
    base_url: &str,
    group: &str,
    name: &str,
    incarnation: Option<InstanceIncarnation>,
) -> String {
    let [group, segment] = [group, name].map(|text| utf8_percent_encode(text, ESCAPED));
    let prefix = incarnation.map(|id| format!("/consumers/{group}/incarnations/{id}")).unwrap_or_default();
    let base_uri = format!("{base_url}{prefix}/consumers/{group}/instances/{segment}");
    json!({"instance_id": name, "base_uri": base_uri}).to_string()
}

/// Builds the response that lists an instance's subscribed topics.
pub fn subscription_json(topics: &[String]) -> String {
    json!({ "topics": topics }).to_string()
}

/// Builds the response that lists an instance's assigned partitions.
pub fn assignment_json(partitions: &[NamedPartition]) -> String {
    let item = |partition: &NamedPartition| json!({"topic": partition.topic, "partition": partition.index.0});
    json!({"partitions": partitions.iter().map(item).collect::<Value>()}).to_string()
}

/// Builds the response that lists a group's committed offsets.
pub fn offsets_json(offsets: &[NamedOffset]) -> String {
    let item = |NamedOffset { partition, offset, metadata }: &NamedOffset| {
        let NamedPartition { topic, index } = partition;
        json!({"topic": topic, "partition": index.0, "offset": offset.0, "metadata": metadata})
    };
    json!({"offsets": offsets.iter().map(item).collect::<Value>()}).to_string()
}

//! The warning of `highwater topic delete` at a feature level that cannot save the offsets in a copy.

use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_MIRRORS, FORMAT_REDUNDANCY};
use highwater_mirror::message::{MirrorControlReply, MirrorControlRequest};
use highwater_mirror::plan::format_name_list;
use highwater_operations::client::Client;
use highwater_protocol::messages::ApiVersionsRequest;
use std::time::Duration;

/// The longest that the warning delays a deletion.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the mirror topics whose deletion saves no offsets, or none if the cluster does not reveal them.
pub(in crate::cli) async fn affected_topics(client: &Client) -> Vec<String> {
    tokio::time::timeout(QUERY_TIMEOUT, query(client)).await.ok().flatten().unwrap_or_default()
}

async fn query(client: &Client) -> Option<Vec<String>> {
    let request = ApiVersionsRequest {
        client_software_name: "highwater-cli".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let connection = client.any().await.ok()?;
    let features = connection.send(&request).await.ok()?.finalized_features;
    let level = features.iter().find(|feature| feature.name == FORMAT_FEATURE)?.max_version_level;
    if !(FORMAT_MIRRORS..FORMAT_REDUNDANCY).contains(&level) {
        return None;
    }
    let command = MirrorControlRequest::Status { name: None };
    let reply = highwater_mirror_link::send_command(&connection, &command).await.ok()?;
    let MirrorControlReply::Status(mirrors) = reply else { return None };
    Some(mirrors.into_iter().flat_map(|mirror| mirror.topics).map(|topic| topic.name).collect())
}

/// Returns the warning for those `deleted` topics that are `affected`.
pub(in crate::cli) fn warning(affected: &[String], deleted: &[String]) -> Option<String> {
    let topics = Vec::from_iter(deleted.iter().filter(|topic| affected.contains(topic)));
    (!topics.is_empty()).then(|| format!(
            "any offsets that groups committed here in {} are lost, and a new copy gets the source's\n  \
             `highwater group reset-offsets` sets them; after `highwater cluster features upgrade`, deletions save them",
format_name_list(&topics)))
}

#[cfg(test)]
mod tests {
    use super::warning;

    #[test]
    fn only_deleted_copies_cause_a_warning() {
        let topics = ["orders", "local"].map(str::to_owned);
        assert!(warning(&topics[..1], &topics).unwrap().contains("in orders are lost"));
        assert_eq!(warning(&topics[..1], &topics[1..]), None);
    }
}

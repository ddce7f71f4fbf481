//! The warnings of `highwater topic delete` about the topics of mirrors.

use super::delete::{assess, only_copies_text};
use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_MIRRORS, FORMAT_REDUNDANCY};
use highwater_mirror::deletion::DeletionImpact;
use highwater_mirror::message::{MirrorControlReply, MirrorControlRequest};
use highwater_mirror::plan::format_name_list;
use highwater_mirror::status::MirrorStatus;
use highwater_operations::client::Client;
use highwater_protocol::messages::ApiVersionsRequest;
use std::time::Duration;
use tokio::time::timeout;

/// The longest that one query delays a deletion.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// What the deletion of mirror topics loses.
#[derive(Default)]
pub(in crate::cli) struct MirrorLosses {
    /// The topics whose offsets the cluster's feature level cannot save.
    unsaved_offsets: Vec<String>,
    /// The copies that may have records that the source no longer has.
    only_copies: Vec<String>,
}

impl MirrorLosses {
    /// Assesses the deletion of `topics`. Finds nothing if the cluster does not reveal its mirrors.
    pub(in crate::cli) async fn find(client: &Client, topics: &[String]) -> Self {
        let mut losses = Self::default();
        let Ok(Some((level, mirrors))) = timeout(QUERY_TIMEOUT, query(client)).await else { return losses };
        for mut status in mirrors {
            status.topics.retain(|topic| topics.contains(&topic.name));
            if level < FORMAT_REDUNDANCY {
                losses.unsaved_offsets.extend(status.topics.iter().map(|topic| topic.name.clone()));
            }
            let impact = match timeout(QUERY_TIMEOUT, assess(client, &status)).await {
                Ok(Ok(impact)) => impact,
                _ => DeletionImpact::from_status(&status),
            };
            losses.only_copies.extend(impact.only_copies);
        }
        losses
    }

    /// Returns the warnings for the `deleted` topics.
    pub(in crate::cli) fn warnings(mut self, deleted: &[String]) -> Vec<String> {
        self.only_copies.retain(|topic| deleted.contains(topic));
        let records = (!self.only_copies.is_empty()).then(|| only_copies_text(&self.only_copies));
        records.into_iter().chain(offsets_warning(&self.unsaved_offsets, deleted)).collect()
    }
}

/// Returns the cluster's metadata format level and its mirrors.
async fn query(client: &Client) -> Option<(i16, Vec<MirrorStatus>)> {
    let request = ApiVersionsRequest {
        client_software_name: "highwater-cli".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let connection = client.any().await.ok()?;
    let features = connection.send(&request).await.ok()?.finalized_features;
    let level = features.iter().find(|feature| feature.name == FORMAT_FEATURE)?.max_version_level;
    if level < FORMAT_MIRRORS {
        return None;
    }
    let command = MirrorControlRequest::Status { name: None };
    let reply = highwater_mirror_link::send_command(&connection, &command).await.ok()?;
    let MirrorControlReply::Status(mirrors) = reply else { return None };
    Some((level, mirrors))
}

/// Returns the warning for those `deleted` topics that are `affected`.
fn offsets_warning(affected: &[String], deleted: &[String]) -> Option<String> {
    let topics = Vec::from_iter(deleted.iter().filter(|topic| affected.contains(topic)));
    (!topics.is_empty()).then(|| format!(
            "any offsets that groups committed here in {} are lost, and a new copy gets the source's\n  \
             `highwater group reset-offsets` sets them; after `highwater cluster features upgrade`, deletions save them",
format_name_list(&topics)))
}

#[cfg(test)]
mod tests {
    use super::offsets_warning;

    #[test]
    fn only_deleted_copies_cause_a_warning() {
        let topics = ["orders", "local"].map(str::to_owned);
        assert!(offsets_warning(&topics[..1], &topics).unwrap().contains("in orders are lost"));
        assert_eq!(offsets_warning(&topics[..1], &topics[1..]), None);
    }
}

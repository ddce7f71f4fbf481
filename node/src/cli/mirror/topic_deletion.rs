//! The checks and warnings of `highwater topic delete` about the topics of mirrors.

use super::controller::promotion_points;
use super::delete::{only_copies_reason, only_copies_text, request_impact};
use highwater_core::ids::Offset;
use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_MIRRORS, FORMAT_REDUNDANCY};
use highwater_mirror::deletion::DeletionImpact;
use highwater_mirror::message::{MirrorControlReply, MirrorControlRequest};
use highwater_mirror::plan::format_name_list;
use highwater_mirror::promotion_points::PromotionPoints;
use highwater_mirror::status::MirrorStatus;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::offsets::{self, EARLIEST, LATEST, PartitionName};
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
    /// Why the deletion needs `--force`, with one entry for each affected mirror.
    refusals: Vec<String>,
    /// The writable partitions with records that the source may lack, each with a description of their offsets.
    target_only: Vec<(PartitionName, String)>,
    /// The topics that deleted mirrors have made writable.
    migrated: PromotionPoints,
}

impl MirrorLosses {
    /// Assesses the deletion of `topics`. Finds nothing if the cluster does not reveal its mirrors.
    pub(in crate::cli) async fn find(client: &Client, topics: &[String]) -> Self {
        let mut losses = Self::default();
        let Ok(Some((level, mirrors))) = timeout(QUERY_TIMEOUT, query(client)).await else { return losses };
        if level >= FORMAT_REDUNDANCY {
            let mut others = topics.to_vec();
            others.retain(|name| mirrors.iter().flat_map(|it| &it.topics).all(|topic| topic.name != *name));
            losses.migrated =
                timeout(QUERY_TIMEOUT, promotion_points(client, others)).await.unwrap_or_default();
        }
        for mut status in mirrors {
            status.topics.retain(|topic| topics.contains(&topic.name));
            if status.topics.is_empty() {
                continue;
            }
            if level < FORMAT_REDUNDANCY {
                losses.unsaved_offsets.extend(status.topics.iter().map(|topic| topic.name.clone()));
            }
            let impact = match timeout(QUERY_TIMEOUT, request_impact(client, &status)).await {
                Ok(Ok(impact)) => impact,
                _ => DeletionImpact::from_status(&status),
            };
            losses.target_only.extend(target_only_offsets(client, &status, &impact).await);
            let protected = impact.protected_copies(&status);
            losses.refusals.extend((!protected.is_empty()).then(|| only_copies_reason(&status, &protected)));
            losses.only_copies.extend(impact.only_copies);
        }
        losses
    }

    /// Refuses a deletion that needs `--force`.
    pub(in crate::cli) fn check(&self) -> Result<(), CliError> {
        if self.refusals.is_empty() {
            return Ok(());
        }
        Err(CliError::new(format!(
            "nothing is deleted, because a new copy may not bring all records back\n  {}\n  --force deletes them anyway",
            self.refusals.join("\n  ")
        )))
    }

    /// Returns the warnings for the `deleted` topics.
    pub(in crate::cli) fn warnings(mut self, deleted: &[String]) -> Vec<String> {
        self.only_copies.retain(|topic| deleted.contains(topic));
        let records = (!self.only_copies.is_empty()).then(|| only_copies_text(&self.only_copies));
        self.target_only.retain(|(name, _)| deleted.contains(&name.topic));
        records
            .into_iter()
            .chain(target_only_warning(&self.target_only))
            .chain(deleted.iter().filter_map(|topic| self.migrated.deletion_warning(topic)))
            .chain(offsets_warning(&self.unsaved_offsets, deleted))
            .collect()
    }
}

/// Describes the offsets of the writable topics in `status` that the source lacks or has not confirmed.
async fn target_only_offsets(
    client: &Client,
    status: &MirrorStatus,
    impact: &DeletionImpact,
) -> Vec<(PartitionName, String)> {
    let writable = status.topics.iter().filter(|topic| topic.phase.is_writable());
    let partitions = Vec::from_iter(writable.flat_map(|topic| {
        topic.partitions.iter().map(|it| PartitionName { topic: topic.name.clone(), partition: it.index })
    }));
    let list = |position| timeout(QUERY_TIMEOUT, offsets::list(client, &partitions, position));
    let starts = list(EARLIEST).await.ok().and_then(Result::ok).unwrap_or_default();
    let ends = list(LATEST).await.ok().and_then(Result::ok).unwrap_or_default();
    let described = partitions.iter().filter_map(|name| {
        let Some((&start, &end)) = starts.get(name).zip(ends.get(name)) else {
            return Some((name.clone(), "its offsets could not be read".to_owned()));
        };
        let ranges = impact.target_only_ranges(&name.topic, name.partition, Offset(start)..Offset(end));
        let ranges = Vec::from_iter(ranges.iter().map(|it| format!("{} to {}", it.start, it.end.plus(-1))));
        (!ranges.is_empty()).then(|| (name.clone(), format!("offsets {}", ranges.join(" and "))))
    });
    described.collect()
}

fn target_only_warning(partitions: &[(PartitionName, String)]) -> Option<String> {
    let lines = Vec::from_iter(
        partitions
            .iter()
            .map(|(name, offsets)| format!("  {} partition {}: {offsets}", name.topic, name.partition.0)),
    );
    (!lines.is_empty()).then(|| format!(
        "the mirror's source lacks these records or has not confirmed them, so a new copy may not bring them back:\n{}",
        lines.join("\n")))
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

//! Lets the leaders delete the copied records that the source has deleted, and that no moved group still needs. Runs on the
//! active controller.

use crate::{MirrorService, groups};
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::sorted::SortedMap;
use highwater_mirror::finding::MirrorFinding;
use highwater_mirror::message::MirrorBrokerRequest;
use highwater_mirror::status::PartitionReports;
use highwater_mirror::unread_records::{self, has_deleted_records, keeps_unread_records, plan_releases};
use std::sync::Arc;

impl MirrorService {
    /// Releases the records that the source has deleted according to `reports`, and updates the reports. Returns the
    /// findings about the records that stay.
    pub(crate) async fn release_records(
        self: &Arc<Self>,
        name: &str,
        reports: &mut PartitionReports,
    ) -> Vec<MirrorFinding> {
        if !keeps_unread_records(&self.host.image(), name) || !has_deleted_records(reports) {
            return Vec::new();
        }
        let groups = groups::read_target_groups(self, name).await.ok();
        let releases = plan_releases(reports, groups.as_ref());
        let image = self.host.image();
        let mut by_leader: SortedMap<BrokerId, Vec<(TopicPartition, Offset)>> = SortedMap::new();
        for release in &releases {
            if let Some(leader) = image.partition(release.partition).and_then(|state| state.leader) {
                by_leader.entry(leader).or_default().push((release.partition, release.log_start));
            }
        }
        let requests = by_leader.into_iter().map(|(leader, log_starts)| {
            (leader, MirrorBrokerRequest::ReleaseRecords(name.to_owned(), log_starts))
        });
        self.update_reports(reports, requests.collect()).await;
        unread_records::findings(&image, &releases, reports)
    }
}

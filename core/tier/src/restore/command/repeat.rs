//! Recognises a restore that an earlier run has completed, so that the operator can repeat an interrupted command.

use super::lineage::TopicRestore;
use super::{
    PartitionRange, ReceiptDifference, RestoreCommand, RestoreError, RestoreHost, RestoreOutcome,
    RestoreParams, RestoreStore, RestoreTarget, Selection, Verification, ranges,
};
use crate::history::{self, ReceiptDetails, RequestedTime, RestoreReceipt, partitions_of};
use crate::ownership::OwnershipMarker;
use crate::restore::{RestoreOptions, RestorePlan, RestoreScope};
use highwater_core::ids::Offset;
use highwater_core::metadata::restoration::{ExistingTopic, RestoreTargetSummary};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Timestamp;

impl<H: RestoreHost> RestoreCommand<'_, H> {
    /// Returns a receipt with only this run's parameters.
    fn requested(&self) -> RestoreReceipt {
        let time = self.params.at.map(|at| RequestedTime { at, relative: self.params.relative_time.clone() });
        RestoreReceipt {
            backup: None,
            was_chosen_by_time: time.is_some(),
            topic: self.params.topic.clone(),
            copied_from: self.params.is_read_only.then(|| self.source.url.clone()),
            download_all: self.params.download_all,
            settings: self.params.settings.iter().cloned().collect(),
            details: ReceiptDetails { time, ..ReceiptDetails::default() },
        }
    }

    /// Returns the receipt that records this run.
    pub(super) fn receipt(&self, selection: &Selection, plan: &RestorePlan) -> RestoreReceipt {
        let requested = self.requested();
        let is_cluster_copy = self.params.is_read_only && selection.topic_id.is_none();
        let copied = if is_cluster_copy { &plan.partitions[..] } else { &[] };
        let details = ReceiptDetails {
            time: requested.details.time,
            branch: Some(selection.branch),
            topic_id: selection.topic_id,
            starts_branch: selection.starts_branch(plan),
            has_skipped_damage: !plan.damage.is_empty(),
            has_skipped_schemas: self.params.skip_schemas,
            schemas_epoch: plan.schemas_epoch(),
            partitions: Vec::new(),
            replication: plan.requested_replication(),
            restored_at: Some(self.host.now().wall),
            ancestors: Vec::new(),
            copied_ends: copied.iter().filter_map(|end| Some((end.partition, end.saved?.end))).collect(),
        };
        RestoreReceipt { backup: Some(selection.selected.backup.name), details, ..requested }
    }

    /// For a cluster that owns its store and has no pending restore, fails unless an earlier run with the same
    /// parameters restored it.
    pub(super) async fn find_earlier_cluster_restore(
        &self,
        home: &RestoreStore,
        marker: &OwnershipMarker,
        summary: &RestoreTargetSummary,
    ) -> Result<RestoreOutcome, RestoreError> {
        let own_backups = RestoreError::OwnBackups { url: home.url.clone() };
        let name = RestoreReceipt::name(marker.generation);
        let earlier =
            self.request(home, "reading the receipt", RestoreReceipt::read(&*home.store, &name)).await?;
        let has_reclaimed = earlier.as_ref().is_some_and(|earlier| earlier.backup.is_none());
        if marker.generation == 0 || has_reclaimed {
            return Err(own_backups);
        }
        // An earlier release wrote no receipt, and supported neither copies nor settings.
        let earlier = earlier.unwrap_or(RestoreReceipt {
            download_all: self.params.download_all,
            ..RestoreReceipt::default()
        });
        let selects_own_backup =
            !self.params.is_read_only && self.params.at.is_some_and(|at| at >= marker.created_at);
        match self.find_difference(&earlier) {
            Some(_) if selects_own_backup => Err(own_backups),
            Some(difference) => Err(RestoreError::ClusterRestoredDifferently(difference)),
            None if self.has_deleted_topic(home, marker.generation, summary).await? => Err(own_backups),
            None => {
                let topics = Box::pin(self.find_stale_topics(&earlier, marker.generation, summary)).await?;
                if topics.is_empty() {
                    Ok(restored_before(&earlier, marker.created_at, Vec::new()))
                } else {
                    Err(RestoreError::StaleCluster { topics, restored_at: marker.created_at })
                }
            }
        }
    }

    /// Returns the user topics in which the request of the `earlier` cluster restore now selects records that it did not
    /// copy. Only the source of a read-only restore keeps its owner, and can grow.
    async fn find_stale_topics(
        &self,
        earlier: &RestoreReceipt,
        generation: u32,
        summary: &RestoreTargetSummary,
    ) -> Result<Vec<String>, RestoreError> {
        let details = &earlier.details;
        // The receipt of an earlier release has no details.
        if !self.params.is_read_only || details.branch.is_none() {
            return Ok(Vec::new());
        }
        let at = details.time.as_ref().map(|time| time.at).or(self.params.at);
        let params = RestoreParams { at, branch: details.branch, ..self.params.clone() };
        let options = self.options(generation, summary, Verification::Downloads);
        let selection = match (RestoreCommand { params: &params, ..*self }).select(options, None).await {
            Err(RestoreError::NoBackup(_)) => return Ok(Vec::new()),
            result => result?,
        };
        let backup = &selection.selected.backup;
        let state = self.read_state(backup, selection.point.as_ref(), RestoreScope::Cluster, options).await?;
        let copied = SortedMap::from_iter(details.copied_ends.iter().copied());
        let has_grown = |partition| {
            state.image.pointer(partition).is_some_and(|pointer| {
                pointer.has_records() && copied.get(&partition).is_none_or(|end| pointer.end > *end)
            })
        };
        let stale =
            state.image.topics().filter(|topic| !topic.is_internal() && partitions_of(topic).any(has_grown));
        Ok(stale.map(|topic| topic.name.to_string()).collect())
    }

    /// Returns whether a backup of the cluster has a user topic that the cluster lacks. The operator then wants that topic
    /// back, and is not repeating the restore that created the cluster.
    async fn has_deleted_topic(
        &self,
        home: &RestoreStore,
        generation: u32,
        summary: &RestoreTargetSummary,
    ) -> Result<bool, RestoreError> {
        let present = SortedSet::from_iter(summary.topics.iter().map(|topic| topic.id));
        let mut backups = self.list_backups(home).await?;
        backups.retain(|name| name.generation == generation && name.offset <= summary.metadata_offset);
        for name in backups.into_iter().rev() {
            let backup = self
                .request(home, "reading this cluster's backups", history::load_backup(&*home.store, name))
                .await?;
            if backup.is_ok_and(|backup| {
                backup.image.topics().any(|topic| !topic.is_internal() && !present.contains(&topic.id))
            }) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Fails unless an earlier run with the same parameters created the topic `existing`, with all records that this run
    /// would restore.
    pub(super) async fn find_earlier_topic_restore(
        &self,
        target: &impl RestoreTarget,
        home: &RestoreStore,
        summary: &RestoreTargetSummary,
        existing: &ExistingTopic,
        options: RestoreOptions,
    ) -> Result<RestoreOutcome, RestoreError> {
        let name = existing.name.clone();
        let Some(TopicRestore { receipt: earlier, restored_at }) =
            self.read_topic_restore(home, existing.id).await?
        else {
            return Err(RestoreError::NameTaken { name });
        };
        if let Some(difference) = self.find_difference(&earlier) {
            return Err(RestoreError::TopicRestoredDifferently(difference));
        }
        if self.is_copy_stale(target, summary, &earlier, options).await? {
            return Err(RestoreError::StaleCopy { name, restored_at });
        }
        let logs = target.log_ranges(&name).await.unwrap_or_default();
        Ok(restored_before(&earlier, restored_at, ranges::trimmed(&earlier.details.partitions, &logs)))
    }

    /// Returns whether the request of the `earlier` topic restore now selects records that it did not copy.
    async fn is_copy_stale(
        &self,
        target: &impl RestoreTarget,
        summary: &RestoreTargetSummary,
        earlier: &RestoreReceipt,
        options: RestoreOptions,
    ) -> Result<bool, RestoreError> {
        let name = self.params.topic.as_deref().expect("a topic is being restored");
        let details = &earlier.details;
        let at = details.time.as_ref().map(|time| time.at).or(self.params.at);
        let is_exact_backup = earlier.backup.is_some_and(|backup| Some(backup.time) == at);
        if (is_exact_backup && !details.has_skipped_damage) || details.partitions.is_empty() {
            return Ok(false);
        }
        let mut params = RestoreParams { at, branch: details.branch, ..self.params.clone() };
        let existing = (!params.is_read_only).then_some(&summary.topics[..]);
        if existing.is_some() && self.restored_name(name) == name {
            // The name now also fits the copy itself.
            params.topic_id = details.topic_id;
        } else if !is_exact_backup
            && existing.is_some_and(|topics| topics.iter().any(|topic| topic.name == name))
        {
            // If the upload fails, a new restore would not have these records either.
            target.back_up(name).await;
        }
        let repetition = RestoreCommand { params: &params, ..*self };
        let selection = match repetition.select(options, existing).await {
            Err(RestoreError::NoBackup(_)) => return Ok(false),
            result => result?,
        };
        let Some(id) = selection.topic_id.filter(|id| Some(*id) == details.topic_id) else { return Ok(true) };
        let copied_end =
            |index: usize| details.partitions.get(index).map_or(Offset::ZERO, |copied| copied.original_end);
        let is_live = existing.into_iter().flatten().any(|topic| topic.id == id);
        if at.is_none() && is_live && selection.is_on_branch_of(options.generation) {
            let logs = target.log_ranges(name).await.unwrap_or_default();
            if logs.iter().any(|log| log.tail(copied_end(log.index)).is_some()) {
                return Ok(true);
            }
        }
        if details.has_skipped_damage {
            let options =
                RestoreOptions { download_all: options.download_all || earlier.download_all, ..options };
            let (plan, _) = Box::pin(repetition.plan(&selection, options)).await?;
            let comparing =
                plan.exceeds_copies(&*self.source.store, &self.source.progress, &details.partitions);
            if self.read_source(comparing).await? {
                return Ok(true);
            }
        }
        let scope = RestoreScope::Topic(id, name);
        let state =
            self.read_state(&selection.selected.backup, selection.point.as_ref(), scope, options).await?;
        let Some(original) = state.image.topic_by_id(id) else { return Ok(false) };
        Ok(partitions_of(original).enumerate().any(|(index, partition)| {
            state.image.pointer(partition).is_some_and(|pointer| pointer.end > copied_end(index))
        }))
    }

    /// Returns the first way in which the run that wrote `earlier` has not done what this run requests.
    fn find_difference(&self, earlier: &RestoreReceipt) -> Option<ReceiptDifference> {
        let requested = self.requested();
        let details = &earlier.details;
        let is_same_time = match (&details.time, &requested.details.time) {
            (Some(before), Some(time)) => before.is_repeated_by(time),
            (None, Some(time)) => earlier.backup.is_some_and(|backup| backup.time == time.at),
            (_, None) => !earlier.was_chosen_by_time,
        };
        Some(if earlier.topic != requested.topic {
            ReceiptDifference::Topic(earlier.topic.clone())
        } else if earlier.copied_from != requested.copied_from {
            ReceiptDifference::Store
        } else if !is_same_time {
            details
                .time
                .as_ref()
                .map_or(ReceiptDifference::Backup(earlier.backup), |time| ReceiptDifference::Time(time.at))
        } else if self.params.branch.is_some() && self.params.branch != details.branch {
            details.branch.map_or(ReceiptDifference::Backup(earlier.backup), ReceiptDifference::Branch)
        } else if self.params.topic_id.is_some() && self.params.topic_id != details.topic_id {
            details.topic_id.map_or(ReceiptDifference::Backup(earlier.backup), ReceiptDifference::TopicId)
        } else if requested.download_all && !earlier.download_all {
            ReceiptDifference::Download
        } else if earlier.settings != requested.settings {
            ReceiptDifference::Settings
        } else if details.has_skipped_damage && !self.params.skip_damaged {
            ReceiptDifference::SkippedDamage
        } else if details.has_skipped_schemas && !self.params.skip_schemas {
            ReceiptDifference::SkippedSchemas
        } else {
            return None;
        })
    }
}

fn restored_before(
    earlier: &RestoreReceipt,
    restored_at: Timestamp,
    trimmed: Vec<PartitionRange>,
) -> RestoreOutcome {
    // Without a requested time, the restore may have gone beyond its backup's.
    let state_time = earlier.details.time.as_ref().map(|time| time.at);
    RestoreOutcome::RestoredBefore { restored_at, state_time, trimmed }
}

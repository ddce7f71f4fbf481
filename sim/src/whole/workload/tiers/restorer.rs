//! A simulated operator that performs the steps of `highwater restore` and reads the restored records. The
//! driver uses it to check that a restored cluster has a prefix of each committed log, no aborted record, and
//! no committed offset beyond a log end (O75).

use crate::shared::tier::StoreClient;
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::store::committed::{CommittedLog, records_of};
use crate::whole::workload::mixed_topic::committed_records;
use crate::whole::workload::reading::{EARLIEST, list_offset};
use crate::whole::workload::{READERS, group};
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{self, Record};
use highwater_core::ids::TopicId;
use highwater_core::metadata::restoration::RestoreTargetSummary;
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ErrorCode, messages as wire};
use highwater_tier::backup::{self, MetadataBackup};
use highwater_tier::garbage::RestoreHold;
use highwater_tier::ownership::{self, OwnershipStatus, StoreOwner};
use highwater_tier::restore::{self, RestoreOptions, RestorePlan, RestoreProgress, RestoreScope};
use highwater_tier::store::Store;
use std::error::Error;
use std::ops::Range;

/// The number of failed attempts, up to 100 ms apart, after which a `RestoreOperator` reports a violation. A
/// working cluster must have served its requests by then.
const ATTEMPTS_MAX: usize = 300;

/// The consumer groups that commit offsets during a run.
const GROUPS: [&str; 4] =
    [READERS, "group-members", "group-register", crate::shared::transactions::COPIER_GROUP];

/// An error in one step of a restore, or in reading the restored data. Most steps are retried after it.
type RestoreStepError = Box<dyn Error + Send + Sync>;

/// The offset range and the records that a `read_committed` reader finds in a restored partition.
#[derive(Debug, Default)]
pub(crate) struct RestoredRecords {
    pub(crate) offsets: Range<i64>,
    records: SortedMap<i64, Record>,
}

/// A simulated operator that restores a cluster or a deleted topic from the object store and reads the result.
#[derive(Debug)]
pub(crate) struct RestoreOperator {
    client: SimClient,
    store: StoreClient,
    attempts: usize,
}

impl RestoreOperator {
    pub(crate) fn new(client: SimClient) -> Self {
        let store = client.world.store().expect("only a run with a store is restored").client(0);
        Self { client, store, attempts: 0 }
    }

    /// Counts a failed attempt and waits before the next. Reports a violation when the count reaches
    /// `ATTEMPTS_MAX`. Returns `None` if the run is stopping.
    async fn wait_before_retry(&mut self, context: &str, error: RestoreStepError) -> Option<()> {
        self.attempts += 1;
        self.client.record(format_args!("{context}: {error}"));
        if self.attempts == ATTEMPTS_MAX {
            self.client.world.history().report_violation("O75", format_args!("{context}: {error}"));
        }
        self.client.invalidate_routes();
        self.client.sleep_between(50, 100).await;
        (!self.client.world.is_stopping()).then_some(())
    }

    /// Restores an empty cluster from the newest backup, and returns the committed plan. If preparing the plan
    /// fails, it starts over, as a human operator would. Returns `None` if the run stops first.
    pub(crate) async fn restore_cluster(mut self) -> Option<RestorePlan> {
        let plan = loop {
            match Box::pin(self.prepare_cluster()).await {
                Ok(plan) => break plan,
                Err(error) => self.wait_before_retry("the cluster is not restored", error).await?,
            }
        };
        self.commit(plan).await
    }

    /// Deletes a topic and, after a short delay, restores it from a backup as `name`. The object store must be
    /// free of faults. Returns the committed plan, or `None` if the deletion or the preparation of the plan
    /// fails or the run stops.
    pub(crate) async fn delete_and_restore(mut self, topic: TopicInfo, name: String) -> Option<RestorePlan> {
        let state = wire::DeleteTopicState { name: None, topic_id: topic.id };
        let request =
            wire::DeleteTopicsRequest { topics: vec![state], timeout_ms: 2000, ..Default::default() };
        let code = self.client.send(RequestTarget::Controller, &request).await?.responses.pop()?.error_code;
        self.client.check_success(code)?;
        self.client.sleep_between(0, 600).await;
        // The deletion delay may expire first, in which case the restore command reports an error.
        let plan = Box::pin(self.prepare_topic(&topic, &name)).await;
        let plan = plan
            .inspect_err(|error| self.client.record(format_args!("{name} is not restored: {error}")))
            .ok()?;
        self.commit(plan).await
    }

    async fn prepare_cluster(&mut self) -> Result<RestorePlan, RestoreStepError> {
        let summary = self.fetch_target_summary().await?;
        let mark = summary.store_mark.ok_or("the cluster has no mark")?;
        if !summary.offline_nodes.is_empty() {
            return Err("not all nodes run".into());
        }
        let owner = StoreOwner { cluster_id: summary.cluster_id.clone(), mark };
        let newest =
            ownership::newest(&self.store, None).await?.ok_or("the store has no ownership marker")?;
        let generation = if newest.owner == owner { newest.generation } else { newest.generation + 1 };
        let names = backup::list(&self.store).await?;
        let chosen =
            restore::newest_backup(&self.store, &names, None).await?.ok_or("no backup is readable")?;
        let plan = self.plan(&chosen.backup, RestoreScope::Cluster, generation, &summary).await?;
        let ownership = ownership::acquire(&self.store, generation, &owner, self.now()).await?;
        if !matches!(ownership, OwnershipStatus::Owned(_))
            || summary.ownership_marker != Some((generation, mark))
        {
            return Err("the cluster has not seen its ownership marker".into());
        }
        plan.write_repairs(&self.store).await?;
        Ok(plan)
    }

    async fn prepare_topic(
        &mut self,
        topic: &TopicInfo,
        name: &str,
    ) -> Result<RestorePlan, RestoreStepError> {
        let (summary, id) = (self.fetch_target_summary().await?, TopicId(topic.id.0));
        let (generation, _) = summary.ownership_marker.ok_or("the cluster has no ownership marker")?;
        let names = backup::list(&self.store).await?;
        let chosen =
            restore::newest_backup_with_topic(&self.store, &names, None, &topic.name, &|candidate| {
                candidate == id
            })
            .await?;
        let (chosen, _) = chosen.ok_or("no backup contains the topic")?;
        let plan = self.plan(&chosen.backup, RestoreScope::Topic(id, name), generation, &summary).await?;
        let hold = RestoreHold { generation, metadata_offset: summary.metadata_offset, time: self.now() };
        self.store.put(&hold.name(id), vec![Bytes::new()]).await?;
        self.store.get(&chosen.backup.name.to_string(), Some(0..1)).await?;
        plan.write_repairs(&self.store).await?;
        Ok(plan)
    }

    /// Returns the nodes' wall-clock time, including the hours that the simulator has skipped.
    fn now(&self) -> highwater_core::time::Timestamp {
        let clock: Clock = self.client.world.fast_forward.clock();
        clock.timestamp()
    }

    async fn plan(
        &mut self,
        backup: &MetadataBackup,
        scope: RestoreScope<'_>,
        generation: u32,
        summary: &RestoreTargetSummary,
    ) -> Result<RestorePlan, RestoreStepError> {
        let options = RestoreOptions {
            generation,
            metadata_offset: summary.metadata_offset,
            compact_by_default: summary.is_compacted_by_default,
            download_all: self.client.rng.happens(250),
            verify_all: false,
            now: self.now(),
            random: self.client.rng.next_u64(),
        };
        let plan = restore::plan(&self.store, backup, scope, options, &RestoreProgress::default()).await?;
        match plan.damage.first() {
            Some(damage) => Err(format!("the backup {} is damaged: {damage}", backup.name).into()),
            None => Ok(plan),
        }
    }

    async fn send_restore_request(
        &mut self,
        restoration: Bytes,
    ) -> Result<wire::RestoreResponse, RestoreStepError> {
        let connection = self.client.connection(RequestTarget::Any).await.ok_or("no connection")?;
        let request = wire::RestoreRequest { validate_only: restoration.is_empty(), restoration };
        let response = connection.restore(&request).await?;
        if response.error_code.is_error() {
            return Err(format!("{}: {:?}", response.error_code, response.error_message).into());
        }
        Ok(response)
    }

    async fn fetch_target_summary(&mut self) -> Result<RestoreTargetSummary, RestoreStepError> {
        Ok(RestoreTargetSummary::decode(&self.send_restore_request(Bytes::new()).await?.survey)
            .ok_or("cannot decode the target summary")?)
    }

    /// Submits the restore plan to the controller, retrying after every failure. Retries are safe because the
    /// controller applies a restore only once.
    async fn commit(mut self, plan: RestorePlan) -> Option<RestorePlan> {
        while let Err(error) = self.send_restore_request(plan.restoration.encode()).await {
            self.wait_before_retry("the controller did not accept the restore", error).await?;
        }
        self.client.record("the restore is committed");
        Some(plan)
    }

    /// Reads the committed records of a restored partition from its start to its end, retrying after errors.
    /// The partition must have no open transaction. Returns `None` if the run stops first.
    pub(crate) async fn read(mut self, topic: TopicInfo, partition: i32) -> Option<RestoredRecords> {
        let mut restored = None;
        loop {
            match self.read_more(&topic, partition, &mut restored).await {
                Ok(true) => return restored,
                Ok(false) => {}
                Err(error) => {
                    self.wait_before_retry(&format!("{} {partition} cannot be read", topic.name), error)
                        .await?;
                }
            }
        }
    }

    /// Fetches once and appends the committed records to `restored`. Returns whether the end of the partition
    /// was reached.
    async fn read_more(
        &mut self,
        topic: &TopicInfo,
        partition: i32,
        restored: &mut Option<RestoredRecords>,
    ) -> Result<bool, RestoreStepError> {
        if restored.is_none() {
            let start =
                list_offset(&mut self.client, topic, partition, EARLIEST).await.ok_or("no start")?.offset;
            *restored = Some(RestoredRecords { offsets: start..start, records: SortedMap::new() });
        }
        let fetch_offset = restored.as_ref().map_or(0, |restored| restored.offsets.end);
        let fetch_partition = wire::FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let topics = vec![wire::FetchTopic {
            topic: topic.name.clone(),
            topic_id: topic.id,
            partitions: vec![fetch_partition],
        }];
        let request = wire::FetchRequest {
            max_wait_ms: 50,
            min_bytes: 1,
            isolation_level: 1,
            topics,
            ..Default::default()
        };
        let response = self.client.send(RequestTarget::Leader(topic.key(partition)), &request).await;
        let data = response
            .and_then(|mut response| response.responses.pop()?.partitions.pop())
            .ok_or("no response")?;
        // Retention also runs in the restored cluster, so start over if the offset is out of range.
        restored.take_if(|_| data.error_code == ErrorCode::OffsetOutOfRange);
        let Some(restored) = restored.as_mut().filter(|_| !data.error_code.is_error()) else {
            return Err(format!("offset {fetch_offset}: {}", data.error_code).into());
        };
        let (visible, next) = committed_records(&data, fetch_offset);
        let batches = batch::complete_batches(data.records.clone().unwrap_or_default());
        let records = batches.flat_map(|(_, batch)| batch::records(&batch).into_iter().flatten().flatten());
        let records = records
            .filter(|record| record.offset.0 >= fetch_offset && visible.contains_key(&record.offset.0));
        restored.records.extend(records.map(|record| (record.offset.0, record)));
        restored.offsets.end = next;
        if next == fetch_offset && next < data.high_watermark {
            let (stable, end) = (data.last_stable_offset, data.high_watermark);
            return Err(format!(
                "no records at offset {next}; the log is stable up to {stable} and ends at {end}"
            )
            .into());
        }
        Ok(next >= data.high_watermark)
    }

    /// Checks that no consumer group in `GROUPS` has a committed offset beyond `end`, the end offset of the
    /// restored partition (O75).
    pub(crate) async fn check_groups(mut self, topic: TopicInfo, partition: i32, end: i64) -> Option<()> {
        for name in GROUPS {
            let offsets = loop {
                match group::fetch_committed_offsets(
                    &mut self.client,
                    name,
                    std::slice::from_ref(&topic),
                    &[partition],
                )
                .await
                {
                    Some(offsets) => break offsets,
                    None => self.wait_before_retry(name, "cannot fetch its offsets".into()).await?,
                }
            };
            if offsets.iter().any(|(_, offset)| *offset > end) {
                let message = format_args!("{name} is at {offsets:?} of {}, which ends at {end}", topic.name);
                self.client.world.history().report_violation("O75", message);
            }
        }
        Some(())
    }
}

impl RestoredRecords {
    /// Checks that the restored partition has exactly the records that were visible to `read_committed` readers
    /// of `lost`, the original log, from the restored start offset up to `end`, where the backup ends. Skips
    /// batches whose transaction has no known outcome. For a compacted log, the newest record of each key is
    /// sufficient.
    pub(crate) fn check_is_prefix_of(
        &self,
        lost: &CommittedLog,
        end: i64,
        is_compacted: bool,
    ) -> Result<(), String> {
        if self.offsets.end < end {
            return Err(format!("its backup ends at {end}, but its readable range is {:?}", self.offsets));
        }
        if let Some((offset, _)) = self.records.range(end..).next() {
            return Err(format!("its backup ends at {end}, but it has a record at offset {offset}"));
        }
        for batch in lost.batches_within(self.offsets.start..end) {
            let Some(is_visible) = lost.is_visible(batch) else { continue };
            for record in records_of(batch).filter(|record| record.offset.0 >= self.offsets.start) {
                let is_correct = match self.records.get(&record.offset.0) {
                    Some(restored) => {
                        is_visible && (&restored.key, &restored.value) == (&record.key, &record.value)
                    }
                    None => !is_visible || is_compacted,
                };
                if !is_correct {
                    let restored = self.records.get(&record.offset.0);
                    return Err(format!(
                        "it has {restored:?} for {record:?}, which was visible: {is_visible}"
                    ));
                }
            }
        }
        if !is_compacted {
            return Ok(());
        }
        let keys = self.records.iter().filter_map(|(offset, record)| Some((record.key.clone()?, *offset)));
        lost.check_values_at(end, &keys.collect())
    }
}

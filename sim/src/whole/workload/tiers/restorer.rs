//! The operator's part of O75: performs the steps of `highwater restore` and reads the restored records.

use crate::shared::tier::StoreClient;
use crate::whole::client::{Client, To, TopicInfo};
use crate::whole::store::committed::{CommittedLog, records_of};
use crate::whole::workload::commons::committed_records;
use crate::whole::workload::reading::{EARLIEST, list_offset};
use crate::whole::workload::{READERS, group};
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{self, Record};
use highwater_core::ids::TopicId;
use highwater_core::metadata::restoration::Survey;
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ErrorCode, messages as wire};
use highwater_tier::backup::{self, Backup};
use highwater_tier::claim::{self, Owner, Standing};
use highwater_tier::garbage::Hold;
use highwater_tier::restore::{self, Options, Plan, Progress, Scope};
use highwater_tier::store::Store;
use std::error::Error;
use std::ops::Range;

/// The number of failed attempts, up to 100 ms apart, after which the restorer reports a violation. A working
/// cluster must have served the request by then.
const TRIES_MAX: usize = 300;

/// The consumer groups that commit offsets during a run.
const GROUPS: [&str; 4] = [READERS, "group-members", "group-register", crate::shared::transactions::COPIERS];

/// An error in a step of a restore, after which the step is retried.
type Failure = Box<dyn Error + Send + Sync>;

/// The offset range and the records that a `read_committed` reader finds in a restored partition.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) offsets: Range<i64>,
    records: SortedMap<i64, Record>,
}

/// A simulated operator that restores a cluster or a deleted topic from the object store and reads the result.
#[derive(Debug)]
pub(crate) struct Restorer {
    client: Client,
    store: StoreClient,
    tries: usize,
}

impl Restorer {
    pub(crate) fn new(client: Client) -> Self {
        let store = client.world.store().expect("only a run with a store is restored").client(0);
        Self { client, store, tries: 0 }
    }

    /// Counts a failed attempt and waits before the next. Reports a violation when the count reaches
    /// `ATTEMPTS_MAX`. Returns `None` if the run is stopping.
    async fn try_again(&mut self, what: &str, why: Failure) -> Option<()> {
        self.tries += 1;
        self.client.note(format_args!("{what}: {why}"));
        if self.tries == TRIES_MAX {
            self.client.world.history().complain("O75", format_args!("{what}: {why}"));
        }
        self.client.reroute();
        self.client.rest(50, 100).await;
        (!self.client.world.is_stopping()).then_some(())
    }

    /// Restores an empty cluster from the newest backup. After any failure the preparation starts over, as a
    /// human operator would do.
    pub(crate) async fn restore_cluster(mut self) -> Option<Plan> {
        let plan = loop {
            match Box::pin(self.prepare_cluster()).await {
                Ok(plan) => break plan,
                Err(why) => self.try_again("the cluster is not restored", why).await?,
            }
        };
        self.commit(plan).await
    }

    /// Deletes a topic and, after a short delay, restores it as `name`. The store must be free of faults.
    pub(crate) async fn delete_and_restore(mut self, topic: TopicInfo, name: String) -> Option<Plan> {
        let state = wire::DeleteTopicState { name: None, topic_id: topic.id };
        let request =
            wire::DeleteTopicsRequest { topics: vec![state], timeout_ms: 2000, ..Default::default() };
        let code = self.client.ask(To::Controller, &request).await?.responses.pop()?.error_code;
        self.client.succeeded(code)?;
        self.client.rest(0, 600).await;
        // The deletion delay may expire first, in which case the restore command reports an error.
        let plan = Box::pin(self.prepare_topic(&topic, &name)).await;
        let plan =
            plan.inspect_err(|why| self.client.note(format_args!("{name} is not restored: {why}"))).ok()?;
        self.commit(plan).await
    }

    async fn prepare_cluster(&mut self) -> Result<Plan, Failure> {
        let survey = self.survey().await?;
        let mark = survey.store_mark.ok_or("the cluster has no mark")?;
        if !survey.absent_nodes.is_empty() {
            return Err("not all nodes run".into());
        }
        let owner = Owner { cluster_id: survey.cluster_id.clone(), mark };
        let newest = claim::newest(&self.store, None).await?.ok_or("the store has no ownership marker")?;
        let generation = if newest.owner == owner { newest.generation } else { newest.generation + 1 };
        let names = backup::list(&self.store).await?;
        let chosen = restore::newest_backup(&self.store, &names, None).await?.ok_or("no backup is readable")?;
        let plan = self.plan(&chosen.backup, Scope::Cluster, generation, &survey).await?;
        let standing = claim::claim(&self.store, generation, &owner, self.now()).await?;
        if !matches!(standing, Standing::Ours(_)) || survey.claim != Some((generation, mark)) {
            return Err("the cluster has not seen its ownership marker".into());
        }
        plan.write_repairs(&self.store).await?;
        Ok(plan)
    }

    async fn prepare_topic(&mut self, topic: &TopicInfo, name: &str) -> Result<Plan, Failure> {
        let (survey, id) = (self.survey().await?, TopicId(topic.id.0));
        let (generation, _) = survey.claim.ok_or("the cluster has no ownership marker")?;
        let names = backup::list(&self.store).await?;
        let chosen =
            restore::deleted_topic(&self.store, &names, None, &topic.name, &|found| found == id).await?;
        let (chosen, _) = chosen.ok_or("no backup contains the topic")?;
        let plan = self.plan(&chosen.backup, Scope::Topic(id, name), generation, &survey).await?;
        let hold = Hold { generation, metadata_offset: survey.metadata_offset, time: self.now() };
        self.store.put(&hold.name(id), vec![Bytes::new()]).await?;
        self.store.get(&chosen.backup.name.to_string(), Some(0..1)).await?;
        plan.write_repairs(&self.store).await?;
        Ok(plan)
    }

    /// Returns the nodes' wall-clock time, including the hours that the simulator has skipped.
    fn now(&self) -> highwater_core::time::Timestamp {
        let clock: Clock = self.client.world.forward.clock();
        clock.timestamp()
    }

    async fn plan(
        &mut self,
        backup: &Backup,
        scope: Scope<'_>,
        generation: u32,
        survey: &Survey,
    ) -> Result<Plan, Failure> {
        let options = Options {
            generation,
            metadata_offset: survey.metadata_offset,
            compacts_by_default: survey.compacts_by_default,
            downloads_all: self.client.rng.happens(250),
            checks_all: false,
            now: self.now(),
            random: self.client.rng.next_u64(),
        };
        let plan = restore::plan(&self.store, backup, scope, options, &Progress::default()).await?;
        match plan.damage.first() {
            Some(damage) => Err(format!("the backup {} is damaged: {damage}", backup.name).into()),
            None => Ok(plan),
        }
    }

    async fn ask(&mut self, restoration: Bytes) -> Result<wire::RestoreResponse, Failure> {
        let connection = self.client.connection(To::Any).await.ok_or("no connection")?;
        let request = wire::RestoreRequest { validate_only: restoration.is_empty(), restoration };
        let answer = connection.restore(&request).await?;
        if answer.error_code.is_error() {
            return Err(format!("{}: {:?}", answer.error_code, answer.error_message).into());
        }
        Ok(answer)
    }

    async fn survey(&mut self) -> Result<Survey, Failure> {
        Ok(Survey::decode(&self.ask(Bytes::new()).await?.survey).ok_or("cannot decode the target summary")?)
    }

    /// Submits the restore plan to the controller, retrying after every failure. Retries are safe because the
    /// controller applies a restore only once.
    async fn commit(mut self, plan: Plan) -> Option<Plan> {
        while let Err(why) = self.ask(plan.restoration.encode()).await {
            self.try_again("the controller did not accept the restore", why).await?;
        }
        self.client.note("the restore is committed");
        Some(plan)
    }

    /// Reads the committed records of a partition up to its end. The partition must have no open transaction.
    pub(crate) async fn read(mut self, topic: TopicInfo, partition: i32) -> Option<Found> {
        let mut found = None;
        loop {
            match self.read_on(&topic, partition, &mut found).await {
                Ok(true) => return found,
                Ok(false) => {}
                Err(why) => self.try_again(&format!("{} {partition} cannot be read", topic.name), why).await?,
            }
        }
    }

    /// Fetches once and appends the committed records to `restored`. Returns whether the end of the partition
    /// was reached.
    async fn read_on(
        &mut self,
        topic: &TopicInfo,
        partition: i32,
        found: &mut Option<Found>,
    ) -> Result<bool, Failure> {
        if found.is_none() {
            let start =
                list_offset(&mut self.client, topic, partition, EARLIEST).await.ok_or("no start")?.offset;
            *found = Some(Found { offsets: start..start, records: SortedMap::new() });
        }
        let fetch_offset = found.as_ref().map_or(0, |found| found.offsets.end);
        let asked = wire::FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let topics =
            vec![wire::FetchTopic { topic: topic.name.clone(), topic_id: topic.id, partitions: vec![asked] }];
        let request = wire::FetchRequest {
            max_wait_ms: 50,
            min_bytes: 1,
            isolation_level: 1,
            topics,
            ..Default::default()
        };
        let answer = self.client.ask(To::Leader(topic.key(partition)), &request).await;
        let data =
            answer.and_then(|mut answer| answer.responses.pop()?.partitions.pop()).ok_or("no response")?;
        // Retention also runs in the restored cluster, so start over if the offset is out of range.
        found.take_if(|_| data.error_code == ErrorCode::OffsetOutOfRange);
        let Some(found) = found.as_mut().filter(|_| !data.error_code.is_error()) else {
            return Err(format!("offset {fetch_offset}: {}", data.error_code).into());
        };
        let (seen, next) = committed_records(&data, fetch_offset);
        let batches = batch::whole_batches(data.records.clone().unwrap_or_default());
        let records = batches.flat_map(|(_, batch)| batch::records(&batch).into_iter().flatten().flatten());
        let records =
            records.filter(|record| record.offset.0 >= fetch_offset && seen.contains_key(&record.offset.0));
        found.records.extend(records.map(|record| (record.offset.0, record)));
        found.offsets.end = next;
        if next == fetch_offset && next < data.high_watermark {
            let (stable, end) = (data.last_stable_offset, data.high_watermark);
            return Err(format!(
                "no records at offset {next}; the log is stable up to {stable} and ends at {end}"
            )
            .into());
        }
        Ok(next >= data.high_watermark)
    }

    /// Reports a violation for each group whose committed offset is beyond `end`, the partition's end offset.
    pub(crate) async fn check_groups(mut self, topic: TopicInfo, partition: i32, end: i64) -> Option<()> {
        for name in GROUPS {
            let offsets = loop {
                match group::committed(&mut self.client, name, std::slice::from_ref(&topic), &[partition])
                    .await
                {
                    Some(offsets) => break offsets,
                    None => self.try_again(name, "cannot fetch its offsets".into()).await?,
                }
            };
            if offsets.iter().any(|(_, offset)| *offset > end) {
                let what = format_args!("{name} is at {offsets:?} of {}, which ends at {end}", topic.name);
                self.client.world.history().complain("O75", what);
            }
        }
        Some(())
    }
}

impl Found {
    /// Checks that the restored records are those that readers saw in the `lost` log before `end`. For a
    /// compacted log, the newest record of each key is sufficient.
    pub(crate) fn is_prefix_of(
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
        for batch in lost.within(self.offsets.start..end) {
            let Some(is_visible) = lost.is_visible(batch) else { continue };
            for record in records_of(batch).filter(|record| record.offset.0 >= self.offsets.start) {
                let holds = match self.records.get(&record.offset.0) {
                    Some(found) => is_visible && (&found.key, &found.value) == (&record.key, &record.value),
                    None => !is_visible || is_compacted,
                };
                if !holds {
                    let found = self.records.get(&record.offset.0);
                    return Err(format!("it has {found:?} for {record:?}, which was visible: {is_visible}"));
                }
            }
        }
        if !is_compacted {
            return Ok(());
        }
        let keys = self.records.iter().filter_map(|(offset, record)| Some((record.key.clone()?, *offset)));
        lost.has_values_at(end, &keys.collect())
    }
}

//! The test fixture: a single-broker target cluster with one mirror, and a model of the mirror's source.

use crate::source::{CLUSTER, ModelSource, TOPIC};
use highwater_core::batch::{BatchHeader, StampedBatch, ValidBatch};
use highwater_core::config::ConfigMap;
use highwater_core::ids::*;
use highwater_core::machine::{Machine, Outbox};
use highwater_core::metadata::*;
use highwater_core::replica::*;
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_mirror::catalog::SourceCatalog;
use highwater_mirror::copy::{MirrorCopier, SourceRequest, TargetLogs, desired_copies};
use highwater_mirror::message::MirrorScope;
use highwater_mirror::plan::{self, MirrorPlanResult, TruncationContext};
use highwater_mirror::status::{CopyState, PartitionReport, PartitionReports};
use highwater_protocol::messages::FetchRequest;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub(crate) const MIRROR_NAME: &str = "old";
pub(crate) const LOCAL_BROKER: BrokerId = BrokerId(1);
pub(crate) const CONTEXT: PlanContext<'static> =
    PlanContext { node: LOCAL_BROKER, static_config: &ConfigMap::new() };

pub(crate) fn time_at(ms: u64) -> Now {
    Now { mono: Instant::ZERO + Duration::from_millis(ms), wall: Timestamp(1_000_000 + ms as i64) }
}

/// A replica with an in-memory log, whose disk operations complete immediately.
pub(crate) struct MemoryReplica {
    pub(crate) replica: Replica,
    pub(crate) batches: Vec<StampedBatch>,
}

pub(crate) fn rebuild_producers(batches: &[StampedBatch]) -> Producers {
    let mut producers = Producers::new();
    for batch in batches {
        producers.observe(&batch.header, batch.content);
    }
    producers
}

impl MemoryReplica {
    pub(crate) fn new(id: TopicPartition, broker: BrokerId) -> Self {
        let settings = ReplicaSettings { is_mirror: true, ..ReplicaSettings::default() };
        Self { replica: Replica::new(id, broker, settings, RecoveredLog::default()), batches: Vec::new() }
    }

    pub(crate) fn input(&mut self, input: ReplicaInput) -> Vec<ReplicaReply> {
        let (mut inputs, mut replies, mut out) = (VecDeque::from([input]), Vec::new(), Outbox::new());
        while let Some(input) = inputs.pop_front() {
            self.replica.handle(time_at(0), input, &mut out);
            for effect in out.drain() {
                match effect {
                    ReplicaEffect::Append(batch) => {
                        inputs.push_back(ReplicaInput::Appended { through: batch.header.next_offset() });
                        self.batches.push(batch);
                    }
                    ReplicaEffect::AdvanceLogStart { to } => {
                        self.batches.retain(|batch| batch.header.next_offset() > to);
                    }
                    ReplicaEffect::Truncate { to, rebuild_producers: should_rebuild_producers, .. } => {
                        self.batches.retain(|batch| batch.header.next_offset() <= to);
                        let end = self.batches.last().map_or(to, |last| last.header.next_offset());
                        let producers = should_rebuild_producers.then(|| rebuild_producers(&self.batches));
                        inputs.push_back(ReplicaInput::Truncated { end, producers });
                    }
                    ReplicaEffect::ResetLog { at, .. } => {
                        self.batches.clear();
                        inputs.push_back(ReplicaInput::Truncated {
                            end: at,
                            producers: Some(Producers::new()),
                        });
                    }
                    ReplicaEffect::Reply { reply, .. } => replies.push(reply),
                    _ => {}
                }
            }
        }
        self.replica.assert_invariants();
        replies
    }

    pub(crate) fn produce(&mut self, batch: ValidBatch) -> Result<ProduceResult, ProduceError> {
        let produce =
            ReplicaInput::Produce { token: Token(1), batch, acks: Acks::Leader, leader_epoch: None };
        match self.input(produce).pop() {
            Some(ReplicaReply::Produced(result)) => result,
            other => panic!("unexpected reply to a produce: {other:?}"),
        }
    }
}

#[derive(Default)]
pub(crate) struct TargetReplicas(pub(crate) RefCell<BTreeMap<PartitionIndex, MemoryReplica>>);

impl TargetLogs for TargetReplicas {
    fn position(&self, id: TopicPartition) -> Option<CopyPosition> {
        self.0.borrow().get(&id.partition)?.replica.copy_position()
    }

    fn apply(&self, id: TopicPartition, request: CopyRequest) {
        self.0.borrow_mut().get_mut(&id.partition).unwrap().input(ReplicaInput::Copy(request));
    }

    fn batch_from(&self, id: TopicPartition, offset: Offset) -> Option<BatchHeader> {
        let replicas = self.0.borrow();
        replicas[&id.partition].batches.iter().map(|batch| batch.header).find(|it| it.next_offset() > offset)
    }

    fn open_transactions(&self, id: TopicPartition) -> Vec<(ProducerId, Offset)> {
        let replicas = self.0.borrow();
        let producers = replicas[&id.partition].replica.producers().iter();
        producers.filter_map(|(id, producer)| Some((id, producer.open_transaction?))).collect()
    }

    fn has_free_space(&self, _: TopicPartition) -> bool {
        true
    }

    fn write_delay(&self, _: usize) -> Duration {
        Duration::ZERO
    }
}

pub(crate) fn mirror() -> Mirror {
    Mirror {
        bootstrap: "source:9092".to_owned(),
        client: "secret".into(),
        cluster_id: CLUSTER.to_owned(),
        topics: ".*".to_owned(),
        groups: ".*".to_owned(),
        should_copy_rules: true,
        has_local_retention: false,
        bytes_per_second_max: None,
        interval_ms: 100,
        is_paused: false,
        schemas_url: None,
    }
}

pub(crate) fn all_topics() -> MirrorScope {
    MirrorScope { mirror: MIRROR_NAME.to_owned(), topics: Vec::new() }
}

pub(crate) struct MirrorFixture {
    pub(crate) image: MetadataImage,
    pub(crate) replicas: TargetReplicas,
    pub(crate) copier: MirrorCopier,
    pub(crate) source: ModelSource,
    pub(crate) now_ms: u64,
    /// All fetch requests that the mirror has sent to the source, in order.
    pub(crate) fetches: Vec<FetchRequest>,
    id_batch_count: u8,
    /// The settings file of the controller that plans the mirror's changes.
    pub(crate) config: ConfigMap,
}

impl MirrorFixture {
    pub(crate) fn new(source: ModelSource) -> Self {
        Self::with_mirror(source, &mirror())
    }

    pub(crate) fn with_mirror(source: ModelSource, mirror: &Mirror) -> Self {
        let registration = BrokerRegistration {
            incarnation: [1; 16],
            epoch: BrokerEpoch(1),
            endpoints: Vec::new(),
            rack: None,
            state: BrokerState::Active,
            directory_id: [1; 16],
            features: Vec::new(),
        };
        let image = MetadataImage::default().replayed(&[
            Record::Cluster { id: "ours".to_owned() },
            Record::Feature { name: FORMAT_FEATURE.to_owned(), level: FORMAT_NEWEST },
            Record::RegisterBroker { id: LOCAL_BROKER, registration },
        ]);
        let (replicas, copier) = (TargetReplicas::default(), MirrorCopier::new(mirror));
        let mut fixture = Self {
            image,
            replicas,
            copier,
            source,
            now_ms: 0,
            fetches: Vec::new(),
            id_batch_count: 0,
            config: ConfigMap::new(),
        };
        fixture.commit(plan::create(&fixture.image, MIRROR_NAME, mirror));
        fixture.follow(&fixture.source.catalog());
        fixture
    }

    pub(crate) fn id(&self, index: i32) -> TopicPartition {
        TopicPartition { topic_id: self.image.topic(TOPIC).unwrap().id, partition: PartitionIndex(index) }
    }

    /// Applies a plan's metadata records to the target's metadata, its replicas and its `MirrorCopier`, as a
    /// node does. Returns the plan's messages for the operator. Panics if the plan is a rejection.
    pub(crate) fn commit(&mut self, plan_result: MirrorPlanResult) -> Vec<String> {
        let (records, notes) = plan_result.unwrap();
        let before = std::mem::take(&mut self.image);
        self.image = before.replayed(&records);
        self.image.assert_invariants();
        // A node that receives a snapshot instead of the records must reach the same state.
        let difference = self.image.changes_since(&before);
        let removes = |records: &[Record]| records.iter().any(|it| matches!(it, Record::RemoveTopic { .. }));
        assert_eq!(removes(&difference), removes(&records));
        assert_eq!(before.replayed(&difference).snapshot(), self.image.snapshot());
        assert_eq!(MetadataImage::restore(&self.image.snapshot(), self.image.offset()), self.image);

        if let Some(topic) = self.image.topic(TOPIC) {
            let is_mirror =
                self.image.topic_config(LOCAL_BROKER, CONTEXT.static_config, topic.id).mirror.is_some();
            for (index, state) in topic.partitions.iter() {
                let mut replicas = self.replicas.0.borrow_mut();
                let local = replicas
                    .entry(*index)
                    .or_insert_with(|| MemoryReplica::new(self.id(index.0), LOCAL_BROKER));
                let PartitionState { leader_epoch, partition_epoch, replicas, isr, .. } = state.clone();
                local.input(ReplicaInput::Lead(LeaderAssignment {
                    leader_epoch,
                    partition_epoch,
                    replication_factor: replicas.len(),
                    replicas,
                    isr,
                    elr: Vec::new(),
                }));
                local.input(ReplicaInput::Configure(ReplicaSettings {
                    is_mirror,
                    ..ReplicaSettings::default()
                }));
            }
        }
        if let Some(mirror) = self.image.mirrors().get(MIRROR_NAME) {
            self.copier.assign(mirror, desired_copies(&self.image, CONTEXT, MIRROR_NAME));
        }
        notes
    }

    /// Plans and commits metadata changes until the target matches `catalog`, the source's topics, settings and
    /// ACLs, as far as possible. Returns the remaining differences as text, each prefixed with its severity.
    /// Panics if ten plans do not converge.
    pub(crate) fn follow(&mut self, catalog: &SourceCatalog) -> Vec<String> {
        for _ in 0..10 {
            self.id_batch_count += 1;
            let id = |number: usize| {
                TopicId((u128::from(self.id_batch_count) << 64 | number as u128).to_be_bytes())
            };
            let topic_ids = Vec::from_iter((0..plan::NEW_TOPICS_MAX).map(id));
            let (records, findings) = plan::follow(
                &self.image,
                PlanContext { static_config: &self.config, ..CONTEXT },
                MIRROR_NAME,
                catalog,
                (&topic_ids, time_at(self.now_ms).wall),
            );
            if records.is_empty() {
                return findings.iter().map(|finding| format!("{:?} {finding}", finding.verdict)).collect();
            }
            self.commit(Ok((records, Vec::new())));
        }
        panic!("planning the same catalog never converges");
    }

    /// Re-elects the partition's target leader in a new epoch, which discards all of its copying state except
    /// the log.
    pub(crate) fn elect(&mut self, index: i32) {
        let partition = self.id(index);
        let state = self.image.partition(partition).unwrap().elect(LOCAL_BROKER);
        self.commit(Ok((vec![Record::PartitionChange { partition, state }], Vec::new())));
    }

    pub(crate) fn run(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms / 10 {
            self.step();
        }
    }

    /// Runs one round of copying: polls the `MirrorCopier` for requests, advances the clock by 10 ms, and
    /// delivers the model source's responses. Returns the number of requests.
    pub(crate) fn step(&mut self) -> usize {
        let requests = self.copier.poll(time_at(self.now_ms), &self.replicas);
        let count = requests.len();
        self.now_ms += 10;
        let (now, source) = (time_at(self.now_ms), &mut self.source);
        for request in requests {
            match request {
                SourceRequest::Metadata(_) => {
                    self.copier.handle_metadata(now, source.check_online().map(|()| source.metadata()));
                }
                SourceRequest::ListOffsets(broker, list_requests) => {
                    let responses = source
                        .check_online()
                        .map(|()| list_requests.map(|request| source.list_offsets(&request)));
                    self.copier.handle_list_offsets(now, &self.replicas, broker, responses);
                }
                SourceRequest::Fetch(broker, request, _) => {
                    let response = source.check_online().map(|()| source.fetch(&request));
                    self.fetches.push(*request);
                    self.copier.handle_fetch(now, &self.replicas, broker, response);
                }
            }
        }
        count
    }

    pub(crate) fn reports(&mut self) -> PartitionReports {
        self.copier
            .report(time_at(self.now_ms), &self.replicas)
            .into_iter()
            .map(|it| (it.partition, it))
            .collect()
    }

    pub(crate) fn report(&mut self, index: i32) -> PartitionReport {
        self.reports()[&self.id(index)].clone()
    }

    pub(crate) fn state(&mut self, index: i32) -> CopyState {
        self.report(index).state
    }

    pub(crate) fn resume(&mut self, truncate: bool) -> Vec<String> {
        let (reports, catalog) = (self.reports(), self.source.catalog());
        let truncation =
            truncate.then_some(TruncationContext { catalog: &catalog, now: time_at(self.now_ms).wall });
        self.commit(plan::resume(&self.image, &all_topics(), &reports, truncation))
    }

    pub(crate) fn with_replica<R>(&self, index: i32, action: impl FnOnce(&mut MemoryReplica) -> R) -> R {
        action(self.replicas.0.borrow_mut().get_mut(&PartitionIndex(index)).unwrap())
    }

    /// Asserts that a partition is copying without lag, and that its copy has the same start offset, end offset
    /// and batch bytes as the source, ignoring leader epochs.
    #[track_caller]
    pub(crate) fn assert_matches_source(&mut self, index: i32) {
        let (report, log) = (self.report(index), &self.source.logs[index as usize]);
        assert_eq!((&report.state, report.start.0, report.end.0), (&CopyState::Copying, log.start, log.end));
        assert_eq!((report.lag_records(), report.lag_ms(time_at(self.now_ms).wall)), (Some(0), Some(0)));
        let retained = log.batches.iter().filter(|(header, _)| header.next_offset().0 > log.start);
        let source_batches =
            Vec::from_iter(retained.map(|(header, bytes)| (header.base_offset, bytes[16..].to_vec())));
        let offset_and_bytes = |batch: &StampedBatch| (batch.header.base_offset, batch.rest().to_vec());
        assert_eq!(
            self.with_replica(index, |local| Vec::from_iter(local.batches.iter().map(offset_and_bytes))),
            source_batches
        );
    }
}

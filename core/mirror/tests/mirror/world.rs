//! The test fixture: a single-broker target cluster with one mirror, and a model of the mirror's source.

use crate::source::{CLUSTER, Source, TOPIC};
use highwater_core::batch::{BatchHeader, StampedBatch, ValidBatch};
use highwater_core::config::ConfigMap;
use highwater_core::ids::*;
use highwater_core::machine::{Machine, Outbox};
use highwater_core::metadata::*;
use highwater_core::replica::*;
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_mirror::catalog::Catalog;
use highwater_mirror::copy::{Copier, Logs, Request, wanted};
use highwater_mirror::message::Scope;
use highwater_mirror::plan::{self, Planned, Truncation};
use highwater_mirror::status::{CopyState, PartitionReport, Reports};
use highwater_protocol::messages::FetchRequest;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub(crate) const NAME: &str = "old";
pub(crate) const HERE: BrokerId = BrokerId(1);
pub(crate) const CONTEXT: PlanContext<'static> = PlanContext { node: HERE, fixed: &ConfigMap::new() };

pub(crate) fn at(ms: u64) -> Now {
    Now { mono: Instant::ZERO + Duration::from_millis(ms), wall: Timestamp(1_000_000 + ms as i64) }
}

/// A replica with an in-memory log, whose disk operations complete immediately.
pub(crate) struct Held {
    pub(crate) replica: Replica,
    pub(crate) batches: Vec<StampedBatch>,
}

pub(crate) fn producers_of(batches: &[StampedBatch]) -> Producers {
    let mut producers = Producers::new();
    for batch in batches {
        producers.observe(&batch.header, batch.content);
    }
    producers
}

impl Held {
    pub(crate) fn new(id: TopicPartition, broker: BrokerId) -> Self {
        let settings = Settings { is_mirror: true, ..Settings::default() };
        Self { replica: Replica::new(id, broker, settings, Recovered::default()), batches: Vec::new() }
    }

    pub(crate) fn input(&mut self, input: Input) -> Vec<Reply> {
        let (mut inputs, mut replies, mut out) = (VecDeque::from([input]), Vec::new(), Outbox::new());
        while let Some(input) = inputs.pop_front() {
            self.replica.handle(at(0), input, &mut out);
            for effect in out.drain() {
                match effect {
                    Effect::Append(batch) => {
                        inputs.push_back(Input::Appended { through: batch.header.next_offset() });
                        self.batches.push(batch);
                    }
                    Effect::AdvanceLogStart { to } => {
                        self.batches.retain(|batch| batch.header.next_offset() > to);
                    }
                    Effect::Truncate { to, rebuilds_producers, .. } => {
                        self.batches.retain(|batch| batch.header.next_offset() <= to);
                        let end = self.batches.last().map_or(to, |last| last.header.next_offset());
                        let producers = rebuilds_producers.then(|| producers_of(&self.batches));
                        inputs.push_back(Input::Truncated { end, producers });
                    }
                    Effect::StartOver { at, .. } => {
                        self.batches.clear();
                        inputs.push_back(Input::Truncated { end: at, producers: Some(Producers::new()) });
                    }
                    Effect::Reply { reply, .. } => replies.push(reply),
                    _ => {}
                }
            }
        }
        self.replica.assert_invariants();
        replies
    }

    pub(crate) fn produce(&mut self, batch: ValidBatch) -> Result<Produced, ProduceError> {
        let produce = Input::Produce { token: Token(1), batch, acks: Acks::Leader, leader_epoch: None };
        match self.input(produce).pop() {
            Some(Reply::Produced(result)) => result,
            other => panic!("unexpected reply to a produce: {other:?}"),
        }
    }
}

#[derive(Default)]
pub(crate) struct Replicas(pub(crate) RefCell<BTreeMap<PartitionIndex, Held>>);

impl Logs for Replicas {
    fn position(&self, id: TopicPartition) -> Option<CopyPosition> {
        self.0.borrow().get(&id.partition)?.replica.copy_position()
    }

    fn copy(&self, id: TopicPartition, copied: Copied) {
        self.0.borrow_mut().get_mut(&id.partition).unwrap().input(Input::Copy(copied));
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

    fn has_room(&self, _: TopicPartition) -> bool {
        true
    }

    fn pause_for(&self, _: usize) -> Duration {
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
        copies_rules: true,
        keeps_longer: false,
        bytes_per_second_max: None,
        interval_ms: 100,
        is_paused: false,
        schemas_url: None,
    }
}

pub(crate) fn all() -> Scope {
    Scope { mirror: NAME.to_owned(), topics: Vec::new() }
}

pub(crate) struct World {
    pub(crate) image: MetadataImage,
    pub(crate) replicas: Replicas,
    pub(crate) copier: Copier,
    pub(crate) source: Source,
    pub(crate) ms: u64,
    /// All fetch requests that the mirror has sent to the source, in order.
    pub(crate) fetches: Vec<FetchRequest>,
    ids: u8,
}

impl World {
    pub(crate) fn new(source: Source) -> Self {
        Self::with(source, &mirror())
    }

    pub(crate) fn with(source: Source, mirror: &Mirror) -> Self {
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
            Record::RegisterBroker { id: HERE, registration },
        ]);
        let (replicas, copier) = (Replicas::default(), Copier::new(mirror));
        let mut world = Self { image, replicas, copier, source, ms: 0, fetches: Vec::new(), ids: 0 };
        world.commit(plan::create(&world.image, NAME, mirror));
        world.follow(&world.source.catalog());
        world
    }

    pub(crate) fn id(&self, index: i32) -> TopicPartition {
        TopicPartition { topic_id: self.image.topic(TOPIC).unwrap().id, partition: PartitionIndex(index) }
    }

    /// Applies a plan's records to the metadata, the replicas and the copier, as a node does. Returns the
    /// plan's messages for the operator.
    pub(crate) fn commit(&mut self, planned: Planned) -> Vec<String> {
        let (records, notes) = planned.unwrap();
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
            let is_mirror = self.image.topic_config(HERE, CONTEXT.fixed, topic.id).mirror.is_some();
            for (index, state) in topic.partitions.iter() {
                let mut replicas = self.replicas.0.borrow_mut();
                let held = replicas.entry(*index).or_insert_with(|| Held::new(self.id(index.0), HERE));
                let PartitionState { leader_epoch, partition_epoch, replicas, isr, .. } = state.clone();
                held.input(Input::Lead(Leadership {
                    leader_epoch,
                    partition_epoch,
                    replicas,
                    isr,
                    elr: Vec::new(),
                }));
                held.input(Input::Configure(Settings { is_mirror, ..Settings::default() }));
            }
        }
        if let Some(mirror) = self.image.mirrors().get(NAME) {
            self.copier.assign(mirror, wanted(&self.image, CONTEXT, NAME));
        }
        notes
    }

    /// Plans and commits changes until the target matches `catalog`. Returns the remaining findings, each
    /// prefixed with its verdict.
    pub(crate) fn follow(&mut self, catalog: &Catalog) -> Vec<String> {
        for _ in 0..10 {
            self.ids += 1;
            let id = |number: usize| TopicId((u128::from(self.ids) << 64 | number as u128).to_be_bytes());
            let ids = Vec::from_iter((0..plan::NEW_TOPICS_MAX).map(id));
            let (records, notes) =
                plan::follow(&self.image, CONTEXT, NAME, catalog, (&ids, at(self.ms).wall));
            if records.is_empty() {
                return notes.iter().map(|finding| format!("{:?} {finding}", finding.verdict)).collect();
            }
            self.commit(Ok((records, Vec::new())));
        }
        panic!("planning the same catalog never converges");
    }

    /// Re-elects the partition's target leader in a new epoch, which discards all of its copying state except
    /// the log.
    pub(crate) fn elect(&mut self, index: i32) {
        let partition = self.id(index);
        let state = self.image.partition(partition).unwrap().elect(HERE);
        self.commit(Ok((vec![Record::PartitionChange { partition, state }], Vec::new())));
    }

    pub(crate) fn run(&mut self, ms: u64) {
        for _ in 0..ms / 10 {
            self.step();
        }
    }

    /// Polls the copier, advances the clock by 10 ms, and delivers the source's responses. Returns the number
    /// of requests.
    pub(crate) fn step(&mut self) -> usize {
        let requests = self.copier.poll(at(self.ms), &self.replicas);
        let count = requests.len();
        self.ms += 10;
        let (now, source) = (at(self.ms), &mut self.source);
        for request in requests {
            match request {
                Request::Metadata(_) => {
                    self.copier.take_metadata(now, source.reached().map(|()| source.metadata()));
                }
                Request::Ends(broker, asked) => {
                    let answers =
                        source.reached().map(|()| asked.map(|request| source.list_offsets(&request)));
                    self.copier.take_ends(now, &self.replicas, broker, answers);
                }
                Request::Fetch(broker, request, _) => {
                    let answer = source.reached().map(|()| source.fetch(&request));
                    self.fetches.push(*request);
                    self.copier.take_fetch(now, &self.replicas, broker, answer);
                }
            }
        }
        count
    }

    pub(crate) fn reports(&mut self) -> Reports {
        self.copier.report(at(self.ms), &self.replicas).into_iter().map(|it| (it.partition, it)).collect()
    }

    pub(crate) fn report(&mut self, index: i32) -> PartitionReport {
        self.reports()[&self.id(index)].clone()
    }

    pub(crate) fn state(&mut self, index: i32) -> CopyState {
        self.report(index).state
    }

    pub(crate) fn resume(&mut self, truncates: bool) -> Vec<String> {
        let (reports, catalog) = (self.reports(), self.source.catalog());
        let cut = truncates.then_some(Truncation { catalog: &catalog, now: at(self.ms).wall });
        self.commit(plan::resume(&self.image, &all(), &reports, cut))
    }

    pub(crate) fn held<R>(&self, index: i32, look: impl FnOnce(&mut Held) -> R) -> R {
        look(self.replicas.0.borrow_mut().get_mut(&PartitionIndex(index)).unwrap())
    }

    /// Asserts that the copy of a partition has the same start offset, end offset and batch bytes as the
    /// source, ignoring leader epochs.
    #[track_caller]
    pub(crate) fn assert_same(&mut self, index: i32) {
        let (report, log) = (self.report(index), &self.source.logs[index as usize]);
        assert_eq!((&report.state, report.start.0, report.end.0), (&CopyState::Copying, log.start, log.end));
        assert_eq!((report.lag_records(), report.lag_ms(at(self.ms).wall)), (Some(0), Some(0)));
        let kept = log.batches.iter().filter(|(header, _)| header.next_offset().0 > log.start);
        let theirs = Vec::from_iter(kept.map(|(header, bytes)| (header.base_offset, bytes[16..].to_vec())));
        let ours = |batch: &StampedBatch| (batch.header.base_offset, batch.rest().to_vec());
        assert_eq!(self.held(index, |held| Vec::from_iter(held.batches.iter().map(ours))), theirs);
    }
}

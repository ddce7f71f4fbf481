//! Tests `StreamHub` against model logs, with randomly ordered responses, elections and retention, and with small
//! caches.

use highwater_core::batch::Record;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId};
use highwater_core::random::SplitMix64;
use highwater_core::time::{Instant, Timestamp};
use highwater_protocol::ErrorCode;
use highwater_rest::events::*;
use std::collections::BTreeMap;
use std::time::Duration;

const TOPIC: TopicId = TopicId([1; 16]);
const PAGE_BYTES: usize = 100;

/// A model partition. Random timestamps distinguish records that had the same offset.
#[derive(Default)]
struct Log {
    records: Vec<Record>,
    start: usize,
    /// The end offset of each earlier leader epoch.
    epoch_ends: Vec<usize>,
}

impl Log {
    fn leadership(&self) -> LeaderAndEpoch {
        let epoch = self.epoch_ends.len() as i32;
        LeaderAndEpoch { leader: Some(BrokerId(epoch % 2)), epoch: LeaderEpoch(epoch) }
    }

    fn page(&self, from: Offset, count: usize) -> Option<RecordPage> {
        let records = Vec::from_iter(self.records[from.0 as usize..].iter().take(count).cloned());
        (from >= offset(self.start))
            .then(|| RecordPage::new(TOPIC, from, from.plus(records.len() as i64), records, PAGE_BYTES))
    }

    /// Elects a new leader that lacks the last `lost` records.
    fn elect(&mut self, lost: usize) {
        let end = self.records.len().saturating_sub(lost).max(self.start);
        self.records.truncate(end);
        self.epoch_ends.push(end);
        self.epoch_ends.iter_mut().for_each(|earlier| *earlier = end.min(*earlier));
    }
}

fn offset(index: usize) -> Offset {
    Offset(index as i64)
}

fn without_fingerprint(position: StreamPosition) -> StreamPosition {
    match position {
        StreamPosition::At(offset, epoch, _) => StreamPosition::at(offset, epoch),
        other => other,
    }
}

/// A model client, whose state derives only from the events that it received.
struct Subscriber {
    id: StreamId,
    key: Option<usize>,
    last_id: StreamCursor,
    /// Received records by partition and offset. `None` marks an offset in a reported gap.
    seen: BTreeMap<(i32, i64), Option<Timestamp>>,
    /// Whether the stream is idle until the hub wakes it.
    is_idle: bool,
}

impl Subscriber {
    /// Returns false if the connection broke after `events_max` records.
    fn step(&mut self, hub: &mut StreamHub, events_max: usize) -> bool {
        match hub.next_step(self.id, 400).unwrap() {
            StreamStep::Records { partition, records, mut cursor } => {
                for (record, fingerprint) in records.iter().take(events_max) {
                    let position = (partition.0, record.offset.0);
                    assert_eq!(
                        self.seen.range(position..(partition.0 + 1, 0)).next(),
                        None,
                        "out of order, or twice"
                    );
                    self.seen.insert(position, Some(record.timestamp));
                    cursor.advance(partition, record.offset, *fingerprint);
                    self.last_id = cursor.clone();
                }
                return records.len() <= events_max;
            }
            StreamStep::Gap(OffsetGap { partition, to, cause: GapCause::Truncated, .. }) => {
                self.seen.retain(|position, _| position.0 != partition.0 || position.1 < to.0);
            }
            StreamStep::Gap(gap) => {
                self.seen.extend((gap.from.0..gap.to.0).map(|offset| ((gap.partition.0, offset), None)));
            }
            StreamStep::CaughtUp | StreamStep::Waiting => self.is_idle = true,
            StreamStep::Scanned | StreamStep::Blocked => return true,
        }
        self.last_id = hub.cursor(self.id).unwrap();
        true
    }

    fn assert_has_seen(&self, logs: &[Log]) {
        let mut seen = self.seen.clone();
        for (partition, log) in (0..).zip(logs) {
            for record in &log.records {
                let is_followed = self.key.is_none_or(|key| record.key == Some(key.to_string().into()));
                match seen.remove(&(partition, record.offset.0)) {
                    Some(None) => assert!(record.offset < offset(log.start), "a gap hides {record:?}"),
                    received => {
                        assert_eq!(received.flatten(), is_followed.then_some(record.timestamp), "{record:?}");
                    }
                }
            }
        }
        assert!(seen.is_empty(), "no gap event retracted {seen:?}");
    }
}

/// An in-flight response.
type Delivery = Box<dyn FnOnce(&mut StreamHub)>;

struct Model {
    hub: StreamHub,
    logs: Vec<Log>,
    subscribers: Vec<Subscriber>,
    /// Readers and workers: the effect that started each, and its in-flight responses.
    tasks: Vec<(HubEffect, Vec<Delivery>)>,
    random: SplitMix64,
    now: Instant,
    page_records: usize,
    jobs: usize,
}

impl Model {
    fn new(seed: u64, memory: usize, page_records: usize) -> Self {
        Self {
            hub: StreamHub::new(PageCacheLimits { live_bytes: memory, backlog_bytes: memory }),
            logs: vec![Log::default(), Log::default()],
            subscribers: Vec::new(),
            tasks: Vec::new(),
            random: SplitMix64::new(seed),
            now: Instant::ZERO,
            page_records,
            jobs: 0,
        }
    }

    fn below(&mut self, count: usize) -> usize {
        self.random.next_u64() as usize % count
    }

    fn publish_metadata(&mut self) {
        self.hub.update_topic(TOPIC, &"t".into(), &Vec::from_iter(self.logs.iter().map(Log::leadership)));
    }

    fn write(&mut self, key: usize) {
        let partition = self.below(self.logs.len());
        let records = &mut self.logs[partition].records;
        let timestamp = Timestamp(self.random.next_u64() as i64);
        let key = Some(key.to_string().into());
        records.push(Record {
            offset: offset(records.len()),
            timestamp,
            key,
            value: None,
            headers: Vec::new(),
        });
    }

    fn open(&mut self, key: Option<usize>, cursor: &StreamCursor) -> StreamId {
        let keys = Vec::from_iter(key.map(|key| key.to_string().into_bytes()));
        let client = self.below(3).to_string().into();
        self.hub
            .open(
                TOPIC,
                StreamSubscription {
                    keys,
                    selection: PartitionSelection::default(),
                    client,
                    is_replay: cursor.0.is_empty(),
                    is_charged_for_search: cursor.0.is_empty(),
                },
                cursor,
            )
            .unwrap()
    }

    fn follow(&mut self, key: Option<usize>) {
        let id = self.open(key, &StreamCursor::default());
        self.subscribers.push(Subscriber {
            id,
            key,
            last_id: StreamCursor::default(),
            seen: BTreeMap::new(),
            is_idle: false,
        });
    }

    fn reconnect(&mut self, index: usize) {
        self.hub.close(self.subscribers[index].id);
        let scope = IdScope::new("c", "t", TOPIC, &PartitionSelection::default());
        let partitions = Vec::from_iter(PartitionSelection::default().partitions(self.logs.len()));
        let id = scope.encode_id(&self.subscribers[index].last_id);
        let last_id = scope.decode_id(&id, &partitions).unwrap().unwrap();
        self.subscribers[index].id = self.open(self.subscribers[index].key, &last_id);
        self.subscribers[index].is_idle = false;
    }

    fn advance_time(&mut self, time: Duration) {
        self.now = self.now + time;
        self.hub.set_time(self.now);
        self.hub.tick();
        let mut woken = std::collections::BTreeSet::new();
        for effect in self.hub.take_effects() {
            match effect {
                HubEffect::Wake(serial) => woken.extend([serial]),
                task => self.tasks.push((task, Vec::new())),
            }
        }
        for subscriber in &mut self.subscribers {
            subscriber.is_idle &= !woken.contains(&subscriber.id.serial);
        }
    }

    /// Lets one task deliver a response, or send its next request.
    fn run_task(&mut self, index: usize) {
        let (task, mut responses) = self.tasks.remove(index);
        let responses = match (responses.pop(), task) {
            (Some(deliver), _) => {
                deliver(&mut self.hub);
                Some(responses)
            }
            (None, HubEffect::StartReader(id)) => self
                .hub
                .assignment(id)
                .map(|all| all.into_iter().map(|(source, head)| self.read(source, head)).collect()),
            (None, HubEffect::StartWorker(queue)) => {
                self.hub.next_job(queue).map(|job| vec![self.execute_job(job)])
            }
            (None, HubEffect::Wake(_)) => unreachable!("a wake-up is not a task"),
        };
        self.tasks.extend(responses.map(|responses| (task, responses)));
    }

    fn log(&self, source: &PartitionSource) -> Option<&Log> {
        Some(&self.logs[source.partition.partition.0 as usize])
            .filter(|log| log.leadership().epoch == source.epoch)
    }

    fn read(&self, source: PartitionSource, head: Option<Offset>) -> Delivery {
        let Some(log) = self.log(&source) else { return Box::new(move |hub| hub.on_fetch_failed(&source)) };
        let [start, end] = [log.start, log.records.len()].map(offset);
        let page = head.map(|head| log.page(head, self.page_records));
        Box::new(move |hub| match page {
            None => hub.init_head(&source, end),
            Some(None) => hub.on_head_lost(&source),
            Some(Some(page)) => hub.on_fetched(&source, page, start, false),
        })
    }

    fn execute_job(&mut self, job: LeaderJob) -> Delivery {
        self.jobs += 1;
        let count = self.page_records + self.below(self.page_records);
        let reply = match (self.log(&job.source), job.query) {
            (None, _) => LeaderReply::Failed(ErrorCode::FencedLeaderEpoch),
            (Some(log), LeaderQuery::Records(from)) => {
                log.page(from, count).map_or(LeaderReply::Offset(offset(log.start)), LeaderReply::Page)
            }
            (Some(log), LeaderQuery::EpochEnd(epoch)) => {
                LeaderReply::Offset(offset(log.epoch_ends[epoch.0 as usize]))
            }
            (Some(log), LeaderQuery::Verify(from, epoch)) => {
                let epoch_start = offset(log.epoch_ends.last().copied().unwrap_or(0));
                LeaderReply::Offset(
                    job.verified_end(from, epoch, offset(log.records.len())).unwrap_or(epoch_start),
                )
            }
            (Some(_), LeaderQuery::Offset { .. }) => unreachable!("all streams begin at an offset"),
        };
        Box::new(move |hub| hub.finish_job(&job, reply))
    }

    fn random_step(&mut self) {
        let partition = self.below(self.logs.len());
        let subscriber = self.below(self.subscribers.len());
        let small_number = self.below(4);
        match self.below(200) {
            0 => self.logs[partition].elect(0),
            1 => self.logs[partition].elect(2 * small_number),
            2 => {
                self.logs[partition].start +=
                    (self.logs[partition].records.len() - self.logs[partition].start) * small_number / 3;
            }
            3 if self.logs.len() < 4 => self.logs.push(Log::default()),
            4 => {
                // All subscribers move to a node with an empty cache.
                self.hub.remove_topic(TOPIC);
                self.publish_metadata();
                (0..self.subscribers.len()).for_each(|index| self.reconnect(index));
            }
            5..8 => self.reconnect(subscriber),
            8..16 => self.publish_metadata(),
            16..45 => self.write(small_number),
            45..130 if !self.tasks.is_empty() => {
                let task = self.below(self.tasks.len());
                self.run_task(task);
            }
            _ if self.subscribers[subscriber].is_idle => {}
            _ => {
                if !self.subscribers[subscriber].step(&mut self.hub, 1 + small_number) {
                    self.reconnect(subscriber);
                }
            }
        }
        self.advance_time(Duration::from_millis(10));
    }

    /// Runs until all streams are idle at the log ends, and checks the records that they received.
    fn settle(&mut self) {
        self.publish_metadata();
        let ends = Vec::from_iter(
            self.logs.iter().map(|log| StreamPosition::at(offset(log.records.len()), log.leadership().epoch)),
        );
        for _ in 0..10_000 {
            self.advance_time(Duration::from_millis(5));
            let is_at_end = |it: &Subscriber| {
                self.hub
                    .cursor(it.id)
                    .unwrap()
                    .0
                    .iter()
                    .map(|(_, position)| without_fingerprint(*position))
                    .eq(ends.iter().copied())
            };
            let has_workers = self.tasks.iter().any(|(task, _)| matches!(task, HubEffect::StartWorker(_)));
            if !has_workers
                && self.subscribers.iter().all(|it| it.is_idle)
                && self.subscribers.iter().all(is_at_end)
            {
                return self.subscribers.iter().for_each(|it| it.assert_has_seen(&self.logs));
            }
            self.run_task(0);
            for subscriber in self.subscribers.iter_mut().filter(|it| !it.is_idle) {
                subscriber.step(&mut self.hub, usize::MAX);
            }
        }
        panic!("the streams do not catch up");
    }
}

#[test]
fn each_stream_delivers_each_record_once_in_order_or_reports_a_gap() {
    for seed in 0..90 {
        println!("seed {seed}");
        let mut model = Model::new(seed, [1, 2000, 1 << 20][seed as usize % 3], 4);
        model.publish_metadata();
        for key in [None, None, Some(0), Some(0), Some(1), Some(99)] {
            model.follow(key);
        }
        for _ in 0..3 {
            (0..400).for_each(|_| model.random_step());
            model.settle();
        }
    }
}

#[test]
fn ten_thousand_streams_catch_up_together_and_then_cost_no_fetches() {
    let mut model = Model::new(1, 1 << 20, 100);
    (0..10).for_each(|key| model.write(key));
    model.publish_metadata();
    (0..10_000).for_each(|key| model.follow(Some(key)));
    model.settle();
    assert!((2..=8).contains(&model.jobs), "{} jobs", model.jobs);

    model.jobs = 0;
    model.write(7);
    (0..20).for_each(|_| model.run_task(0));
    model.advance_time(Duration::ZERO);
    assert_eq!(Vec::from_iter(model.subscribers.iter().filter(|it| !it.is_idle).map(|it| it.key)), [Some(7)]);
    model.settle();
    assert_eq!(model.jobs, 0);
}

#[test]
fn a_key_search_is_charged_and_its_stuck_workers_block_no_live_stream() {
    let mut model = Model::new(1, 1 << 20, 100);
    (0..10).for_each(|key| model.write(key));
    model.publish_metadata();
    model.follow(Some(99));
    model.settle();
    assert_eq!(model.hub.take_searched_bytes(model.subscribers[0].id), 2 * PAGE_BYTES);

    model.logs[0].elect(0);
    model.logs[0].elect(0);
    model.advance_time(Duration::from_secs(60));
    for _ in 0..10 {
        let replay = model.open(None, &StreamCursor::default());
        assert!(matches!(model.hub.next_step(replay, 1), Ok(StreamStep::Blocked)));
    }
    // Drop the effects, so that the workers of these replays never respond.
    model.hub.take_effects();
    model.write(99);
    (0..10).for_each(|key| model.write(key));
    model.settle();
    assert_eq!(model.hub.take_searched_bytes(model.subscribers[0].id), 0, "catching up again is free");
}

#[test]
fn only_a_connected_node_verifies_an_id_with_an_unknown_epoch() {
    let mut model = Model::new(1, 1 << 20, 100);
    model.logs.truncate(1);
    (0..5).for_each(|key| model.write(key));
    model.publish_metadata();
    model.follow(None);
    model.subscribers[0].last_id =
        StreamCursor(vec![(PartitionIndex(0), StreamPosition::at(Offset(3), LeaderEpoch(9)))]);
    model.reconnect(0);
    for _ in 0..20 {
        model.hub.mark_disconnected();
        model.advance_time(Duration::from_secs(1));
        model.run_task(0);
        model.subscribers[0].step(&mut model.hub, 1);
    }
    assert_eq!(model.jobs, 0);
    model.settle();
}

#[test]
fn streams_miss_no_record_of_restored_logs_that_reuse_offsets_and_epochs() {
    for seed in 0..30 {
        let mut model = Model::new(seed, [1, 1 << 20][seed as usize % 2], 4);
        model.publish_metadata();
        [None, Some(0), Some(99)].into_iter().for_each(|key| model.follow(key));
        (0..20).for_each(|key| model.write(key % 2));
        model.settle();
        for subscriber in &mut model.subscribers {
            subscriber.step(&mut model.hub, usize::MAX);
        }

        model.hub = Model::new(seed, [1, 1 << 20][seed as usize % 2], 4).hub;
        model.tasks.clear();
        model.logs.iter_mut().for_each(|log| log.records.truncate(3));
        (0..seed as usize).for_each(|key| model.write(key % 2));
        model.publish_metadata();
        (0..model.subscribers.len()).for_each(|index| model.reconnect(index));
        model.settle();
    }
}

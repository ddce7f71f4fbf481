//! The hub against modelled logs, with late answers, elections, retention and little memory in random order.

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

/// A partition. The timestamps tell records apart that had the same offset.
#[derive(Default)]
struct Log {
    records: Vec<Record>,
    start: usize,
    /// Where each earlier epoch ends.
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

    /// The new leader lacks the last `lost` records.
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

/// A client, which knows only the events that it got.
struct Follower {
    id: StreamId,
    key: Option<usize>,
    last_id: StreamCursor,
    /// By partition and offset. `None` is an offset of a gap.
    seen: BTreeMap<(i32, i64), Option<Timestamp>>,
    /// It does nothing until it is woken.
    sleeps: bool,
}

impl Follower {
    /// Returns false if the connection broke after `events_max` records.
    fn step(&mut self, hub: &mut StreamHub, events_max: usize) -> bool {
        match hub.next_step(self.id, 400).unwrap() {
            StreamStep::Records { partition, records, mut cursor } => {
                for (record, fingerprint) in records.iter().take(events_max) {
                    let place = (partition.0, record.offset.0);
                    assert_eq!(
                        self.seen.range(place..(partition.0 + 1, 0)).next(),
                        None,
                        "out of order, or twice"
                    );
                    self.seen.insert(place, Some(record.timestamp));
                    cursor.advance(partition, record.offset, *fingerprint);
                    self.last_id = cursor.clone();
                }
                return records.len() <= events_max;
            }
            StreamStep::Gap(OffsetGap { partition, to, cause: GapCause::Truncated, .. }) => {
                self.seen.retain(|place, _| place.0 != partition.0 || place.1 < to.0);
            }
            StreamStep::Gap(gap) => {
                self.seen.extend((gap.from.0..gap.to.0).map(|at| ((gap.partition.0, at), None)));
            }
            StreamStep::CaughtUp | StreamStep::Waiting => self.sleeps = true,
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
                    shown => {
                        assert_eq!(shown.flatten(), is_followed.then_some(record.timestamp), "{record:?}");
                    }
                }
            }
        }
        assert!(seen.is_empty(), "no gap has taken back {seen:?}");
    }
}

/// An answer on its way.
type Delivery = Box<dyn FnOnce(&mut StreamHub)>;

struct World {
    hub: StreamHub,
    logs: Vec<Log>,
    followers: Vec<Follower>,
    /// Readers and workers, by the effects that started them.
    tasks: Vec<(HubEffect, Vec<Delivery>)>,
    random: SplitMix64,
    now: Instant,
    page_records: usize,
    jobs: usize,
}

impl World {
    fn new(seed: u64, memory: usize, page_records: usize) -> Self {
        Self {
            hub: StreamHub::new(PageCacheLimits { live_bytes: memory, backlog_bytes: memory }),
            logs: vec![Log::default(), Log::default()],
            followers: Vec::new(),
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
        self.followers.push(Follower {
            id,
            key,
            last_id: StreamCursor::default(),
            seen: BTreeMap::new(),
            sleeps: false,
        });
    }

    fn reconnect(&mut self, at: usize) {
        self.hub.close(self.followers[at].id);
        let scope = IdScope::new("c", "t", TOPIC, &PartitionSelection::default());
        let partitions = Vec::from_iter(PartitionSelection::default().partitions(self.logs.len()));
        let id = scope.encode_id(&self.followers[at].last_id);
        let last_id = scope.decode_id(&id, &partitions).unwrap().unwrap();
        self.followers[at].id = self.open(self.followers[at].key, &last_id);
        self.followers[at].sleeps = false;
    }

    fn pass(&mut self, time: Duration) {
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
        for follower in &mut self.followers {
            follower.sleeps &= !woken.contains(&follower.id.serial);
        }
    }

    /// A task delivers an answer, or sends its next request.
    fn work(&mut self, at: usize) {
        let (task, mut answers) = self.tasks.remove(at);
        let answers = match (answers.pop(), task) {
            (Some(deliver), _) => {
                deliver(&mut self.hub);
                Some(answers)
            }
            (None, HubEffect::StartReader(id)) => self
                .hub
                .assignment(id)
                .map(|all| all.into_iter().map(|(source, head)| self.read(source, head)).collect()),
            (None, HubEffect::StartWorker(queue)) => {
                self.hub.next_job(queue).map(|job| vec![self.answer(job)])
            }
            (None, HubEffect::Wake(_)) => unreachable!("it is no task"),
        };
        self.tasks.extend(answers.map(|answers| (task, answers)));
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

    fn answer(&mut self, job: LeaderJob) -> Delivery {
        self.jobs += 1;
        let count = self.page_records + self.below(self.page_records);
        let answer = match (self.log(&job.source), job.query) {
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
        Box::new(move |hub| hub.finish_job(&job, answer))
    }

    fn random_step(&mut self) {
        let partition = self.below(self.logs.len());
        let follower = self.below(self.followers.len());
        let few = self.below(4);
        match self.below(200) {
            0 => self.logs[partition].elect(0),
            1 => self.logs[partition].elect(2 * few),
            2 => {
                self.logs[partition].start +=
                    (self.logs[partition].records.len() - self.logs[partition].start) * few / 3;
            }
            3 if self.logs.len() < 4 => self.logs.push(Log::default()),
            4 => {
                // All move to a node that has read nothing yet.
                self.hub.remove_topic(TOPIC);
                self.publish_metadata();
                (0..self.followers.len()).for_each(|at| self.reconnect(at));
            }
            5..8 => self.reconnect(follower),
            8..16 => self.publish_metadata(),
            16..45 => self.write(few),
            45..130 if !self.tasks.is_empty() => {
                let task = self.below(self.tasks.len());
                self.work(task);
            }
            _ if self.followers[follower].sleeps => {}
            _ => {
                if !self.followers[follower].step(&mut self.hub, 1 + few) {
                    self.reconnect(follower);
                }
            }
        }
        self.pass(Duration::from_millis(10));
    }

    /// Runs until all streams sleep at the ends of the logs, and checks what they have shown.
    fn settle(&mut self) {
        self.publish_metadata();
        let ends = Vec::from_iter(
            self.logs.iter().map(|log| StreamPosition::at(offset(log.records.len()), log.leadership().epoch)),
        );
        for _ in 0..10_000 {
            self.pass(Duration::from_millis(5));
            let is_at_end = |it: &Follower| {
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
                && self.followers.iter().all(|it| it.sleeps)
                && self.followers.iter().all(is_at_end)
            {
                return self.followers.iter().for_each(|it| it.assert_has_seen(&self.logs));
            }
            self.work(0);
            for follower in self.followers.iter_mut().filter(|it| !it.sleeps) {
                follower.step(&mut self.hub, usize::MAX);
            }
        }
        panic!("the streams do not catch up");
    }
}

#[test]
fn each_stream_shows_each_record_once_and_in_order_or_names_the_gap() {
    for seed in 0..90 {
        println!("seed {seed}");
        let mut world = World::new(seed, [1, 2000, 1 << 20][seed as usize % 3], 4);
        world.publish_metadata();
        for key in [None, None, Some(0), Some(0), Some(1), Some(99)] {
            world.follow(key);
        }
        for _ in 0..3 {
            (0..400).for_each(|_| world.random_step());
            world.settle();
        }
    }
}

#[test]
fn ten_thousand_streams_catch_up_together_and_then_cost_no_fetches() {
    let mut world = World::new(1, 1 << 20, 100);
    (0..10).for_each(|key| world.write(key));
    world.publish_metadata();
    (0..10_000).for_each(|key| world.follow(Some(key)));
    world.settle();
    assert!((2..=8).contains(&world.jobs), "{} jobs", world.jobs);

    world.jobs = 0;
    world.write(7);
    (0..20).for_each(|_| world.work(0));
    world.pass(Duration::ZERO);
    assert_eq!(Vec::from_iter(world.followers.iter().filter(|it| !it.sleeps).map(|it| it.key)), [Some(7)]);
    world.settle();
    assert_eq!(world.jobs, 0);
}

#[test]
fn a_search_for_a_key_is_charged_and_its_stuck_workers_hold_up_no_live_stream() {
    let mut world = World::new(1, 1 << 20, 100);
    (0..10).for_each(|key| world.write(key));
    world.publish_metadata();
    world.follow(Some(99));
    world.settle();
    assert_eq!(world.hub.take_searched_bytes(world.followers[0].id), 2 * PAGE_BYTES);

    world.logs[0].elect(0);
    world.logs[0].elect(0);
    world.pass(Duration::from_secs(60));
    for _ in 0..10 {
        let replay = world.open(None, &StreamCursor::default());
        assert!(matches!(world.hub.next_step(replay, 1), Ok(StreamStep::Blocked)));
    }
    // Their workers never answer.
    world.hub.take_effects();
    world.write(99);
    (0..10).for_each(|key| world.write(key));
    world.settle();
    assert_eq!(world.hub.take_searched_bytes(world.followers[0].id), 0, "catching up again is free");
}

#[test]
fn only_a_node_in_contact_with_its_cluster_doubts_an_id_of_an_unknown_epoch() {
    let mut world = World::new(1, 1 << 20, 100);
    world.logs.truncate(1);
    (0..5).for_each(|key| world.write(key));
    world.publish_metadata();
    world.follow(None);
    world.followers[0].last_id =
        StreamCursor(vec![(PartitionIndex(0), StreamPosition::at(Offset(3), LeaderEpoch(9)))]);
    world.reconnect(0);
    for _ in 0..20 {
        world.hub.mark_disconnected();
        world.pass(Duration::from_secs(1));
        world.work(0);
        world.followers[0].step(&mut world.hub, 1);
    }
    assert_eq!(world.jobs, 0);
    world.settle();
}

#[test]
fn streams_miss_no_record_of_restored_logs_that_reuse_offsets_and_epochs() {
    for seed in 0..30 {
        let mut world = World::new(seed, [1, 1 << 20][seed as usize % 2], 4);
        world.publish_metadata();
        [None, Some(0), Some(99)].into_iter().for_each(|key| world.follow(key));
        (0..20).for_each(|key| world.write(key % 2));
        world.settle();
        for follower in &mut world.followers {
            follower.step(&mut world.hub, usize::MAX);
        }

        world.hub = World::new(seed, [1, 1 << 20][seed as usize % 2], 4).hub;
        world.tasks.clear();
        world.logs.iter_mut().for_each(|log| log.records.truncate(3));
        (0..seed as usize).for_each(|key| world.write(key % 2));
        world.publish_metadata();
        (0..world.followers.len()).for_each(|index| world.reconnect(index));
        world.settle();
    }
}

//! A simulated consumer, which reads its assigned partitions from the start and checks everything it receives
//! against the ground truth.

use super::contact::{Contact, REQUEST_TIMEOUT};
use super::fetch_session::{FetchSession, Wanted};
use crate::direct::env::Env;
use crate::direct::message::{Fetched, Request, Response, partition_of};
use crate::direct::network::Place;
use crate::direct::node::store::StoredBatch;
use crate::direct::oracles::truth::Truth;
use crate::direct::queue::{MILLI, Time};
use highwater_core::cell::FetchReply;
use highwater_core::error_code::ErrorCode;
use highwater_core::fetch::{FetchPartition, TopicKey};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use highwater_core::sorted::SortedMap;

/// The interval of the consumer's timer.
const TICK: Time = 40 * MILLI;

/// How long a reader stops fetching a partition after an error or a voluntary pause.
const PAUSE: Time = 30 * MILLI;

/// The probability, in permille, that the reader pauses a partition after a successful fetch.
const PAUSING_PERMILLE: u32 = 20;

/// The probability, in permille per timer tick and partition, that a rewinding consumer seeks backwards.
const REWINDING_PERMILLE: u32 = 8;

/// The consumer's `max.partition.fetch.bytes`.
const PARTITION_BYTES_MAX: i32 = 8_000;

/// A reader's position in one partition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Position {
    pub(crate) offset: Offset,
    pub(crate) last_epoch: Option<LeaderEpoch>,
    /// The leader epoch of the last record before the committed offset at which the reader resumed. The reader
    /// does not fetch from a leader with an older epoch, which cannot know that record (KIP-320).
    pub(crate) least_epoch: Option<LeaderEpoch>,
    retry_at: Time,
}

impl Position {
    /// Builds the fetch request entry for this position, addressed to the leader of `epoch`. Returns `None` if
    /// `epoch` is older than `min_leader_epoch`.
    fn wanted(&self, of: TopicPartition, epoch: Option<LeaderEpoch>) -> Option<FetchPartition> {
        (epoch >= self.least_epoch).then_some(FetchPartition {
            topic: TopicKey::Id(of.topic_id),
            partition: of.partition,
            fetch_offset: self.offset,
            current_leader_epoch: epoch,
            last_fetched_epoch: self.last_epoch,
            log_start_offset: Offset(-1),
            partition_bytes_max: PARTITION_BYTES_MAX,
        })
    }
}

/// Fetches a set of partitions from their leaders, with at most one fetch in flight per broker. Both standalone
/// consumers and group members use it.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    pub(crate) positions: SortedMap<TopicPartition, Position>,
    sessions: SortedMap<Place, FetchSession>,
}

impl Reader {
    /// Starts or continues reading `partition` at `offset`.
    pub(crate) fn assign(&mut self, partition: TopicPartition, offset: Offset) {
        self.resume(partition, offset, None);
    }

    /// Continues reading `partition` at a committed offset. `epoch` is the leader epoch of the preceding
    /// record, as stored with the commit.
    pub(crate) fn resume(&mut self, partition: TopicPartition, offset: Offset, epoch: Option<LeaderEpoch>) {
        self.positions.insert(partition, Position { offset, least_epoch: epoch, ..Position::default() });
    }

    /// Unassigns all partitions.
    pub(crate) fn clear(&mut self) {
        self.positions.clear();
    }

    /// Sends a fetch to each leader that has no fetch in flight, for the partitions that are not paused.
    pub(crate) fn poll(&mut self, env: &mut Env, contact: &mut Contact) {
        let (now, mut led) = (env.now, SortedMap::<Place, Wanted>::new());
        for (partition, position) in self.positions.iter().filter(|(_, position)| position.retry_at <= now) {
            if let Some((leader, epoch)) = contact.leader(*partition)
                && let Some(wanted) = position.wanted(*partition, Some(epoch))
            {
                led.entry(leader).or_default().insert(*partition, wanted);
            } else {
                contact.refresh(env);
            }
        }
        for (broker, wanted) in led {
            self.sessions.entry(broker).or_default().fetch(env, contact, broker, wanted);
        }
    }

    /// Handles the response to the fetch request `id`, and sends the next fetches.
    pub(crate) fn answered(
        &mut self,
        env: &mut Env,
        contact: &mut Contact,
        id: u64,
        result: Result<FetchReply<Vec<StoredBatch>>, ErrorCode>,
    ) {
        let session_id = result.as_ref().map_or(0, |reply| reply.session_id);
        let Some(asked) = self.sessions.values_mut().find_map(|session| session.answered(id, session_id))
        else {
            return;
        };
        env.totals.fetches.sessions_lost += u64::from(result.is_err());
        for (read, result) in result.into_iter().flat_map(|reply| reply.answers) {
            let wanted = asked.get(&partition_of(&read));
            if wanted != Some(&read) {
                env.truth.complain(
                    "O16",
                    format_args!("a session reads {read:?} but its client requested {wanted:?}"),
                );
            }
            self.take(env, contact, &read, result);
        }
        self.poll(env, contact);
    }

    /// Handles the fetch result of one partition. Ignores the result if the reader's position has changed since
    /// the request.
    fn take(
        &mut self,
        env: &mut Env,
        contact: &mut Contact,
        asked: &FetchPartition,
        result: Result<Fetched, ErrorCode>,
    ) {
        let partition = partition_of(asked);
        let Some(position) = self.positions.get_mut(&partition) else { return };
        if position.wanted(partition, asked.current_leader_epoch).as_ref() != Some(asked) {
            return;
        }
        match result {
            Ok(fetched) => {
                if let Some(damaged) = fetched.records.iter().find(|stored| stored.is_damaged) {
                    let offset = damaged.header().base_offset;
                    env.truth.complain(
                        "O41",
                        format_args!("a consumer received damaged bytes at offset {offset}"),
                    );
                }
                env.totals.read += env.truth.read(partition, position, &fetched);
                if contact.rng.happens(PAUSING_PERMILLE) {
                    position.retry_at = env.now + PAUSE;
                }
            }
            Err(code) => {
                position.retry_at = env.now + PAUSE;
                if code == ErrorCode::OffsetOutOfRange {
                    env.truth.out_of_range(partition, position);
                }
                contact.refresh(env);
            }
        }
    }

    /// Whether the reader has read all committed records of its partitions.
    pub(crate) fn has_all(&self, truth: &Truth) -> bool {
        self.positions.iter().all(|(partition, position)| {
            truth.partition(*partition).is_none_or(|known| position.offset >= known.high_watermark())
        })
    }
}

/// A simulated consumer that belongs to no group and reads all partitions of its topics.
#[derive(Debug)]
pub(crate) struct Consumer {
    contact: Contact,
    topics: Vec<String>,
    reader: Reader,
    /// The in-flight request for a partition's latest offset, if any: the request id, the partition and the
    /// send time.
    latest: Option<(u64, TopicPartition, Time)>,
    /// Whether the consumer occasionally seeks backwards, to read records that exist only in the object store.
    rewinds: bool,
}

impl Consumer {
    pub(crate) fn new(contact: Contact, topics: Vec<String>, rewinds: bool) -> Self {
        Self { contact, topics, reader: Reader::default(), latest: None, rewinds }
    }

    /// Stops rewinding, so that the consumer only reads forwards from now on.
    pub(crate) const fn settle_down(&mut self) {
        self.rewinds = false;
    }

    pub(crate) const fn contact(&mut self) -> &mut Contact {
        &mut self.contact
    }

    pub(crate) const fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Handles a broken connection to `node`. The requests in flight on it will time out.
    pub(crate) fn reset(&mut self, node: Place) {
        self.contact.reconnect(node);
    }

    pub(crate) fn awake(&mut self, env: &mut Env) {
        self.find_partitions(env);
        if self.rewinds {
            self.rewind();
        }
        self.reader.poll(env, &mut self.contact);
        self.ask_latest(env);
        self.contact.alarm(env, TICK);
    }

    fn find_partitions(&mut self, env: &mut Env) {
        let Some(image) = self.contact.image().cloned() else { return self.contact.refresh(env) };
        for name in &self.topics {
            let Some(topic) = image.topic(name) else { continue };
            for index in 0..topic.partition_count() {
                let partition = TopicPartition { topic_id: topic.id, partition: PartitionIndex(index) };
                if !self.reader.positions.contains_key(&partition) {
                    self.reader.assign(partition, Offset::ZERO);
                }
            }
        }
        let is_there = |id| image.topic_by_id(id).is_some();
        self.reader.positions.retain(|partition, _| is_there(partition.topic_id));
        if self.contact.rng.happens(20) || self.reader.positions.is_empty() {
            self.contact.refresh(env);
        }
    }

    fn rewind(&mut self) {
        for position in self.reader.positions.values_mut() {
            if self.contact.rng.happens(REWINDING_PERMILLE) {
                let offset = Offset(self.contact.rng.within(0, position.offset.0 as u64) as i64);
                *position = Position { offset, ..Position::default() };
            }
        }
    }

    fn ask_latest(&mut self, env: &mut Env) {
        if self.latest.is_some_and(|(_, _, since)| env.now < since + REQUEST_TIMEOUT) {
            return;
        }
        self.latest = None;
        let partitions: Vec<_> = self.reader.positions.keys().copied().collect();
        if partitions.is_empty() || !self.contact.rng.happens(300) {
            return;
        }
        let partition = *self.contact.rng.pick(&partitions);
        let Some((leader, epoch)) = self.contact.leader(partition) else { return };
        let body = Request::Latest { partition, leader_epoch: Some(epoch) };
        let id = self.contact.ask(env, leader, body);
        self.latest = Some((id, partition, env.now));
    }

    pub(crate) fn answered(&mut self, env: &mut Env, id: u64, response: Response) {
        match response {
            Response::Metadata(image) => self.contact.learn(image),
            Response::Fetch(result) => self.reader.answered(env, &mut self.contact, id, result),
            Response::Latest(result) => {
                let Some((_, partition, _)) = self.latest.take_if(|(asked, ..)| *asked == id) else { return };
                match result {
                    Ok((offset, epoch)) => env.truth.latest_told(partition, epoch, offset),
                    Err(ErrorCode::OffsetNotAvailable) => {}
                    Err(_) => self.contact.refresh(env),
                }
            }
            _ => {}
        }
    }
}

impl Truth {
    /// Checks a fetch result against the committed records (O2, O5, O16), and advances `position`. Returns the
    /// number of records read.
    fn read(&mut self, partition: TopicPartition, position: &mut Position, fetched: &Fetched) -> u64 {
        let Some(known) = self.partition(partition) else { return 0 };
        let mut records = 0;
        let mut verdict = Ok(());
        if fetched.bounds.high_watermark > known.high_watermark() {
            verdict = Err((
                "O5",
                format!("a reader received the high watermark {}", fetched.bounds.high_watermark),
            ));
        }
        if let Some(end) = fetched.bounds.diverging.map(|diverging| diverging.end) {
            if end < known.high_watermark().min(position.offset) {
                verdict = Err(("O2", format!("a reader at {} is sent back to {end}", position.offset)));
            }
            position.offset = position.offset.min(end);
        }
        for batch in &fetched.records {
            let (base, next) = (batch.header().base_offset, batch.header().next_offset());
            if base > position.offset && position.offset >= fetched.bounds.log_start {
                verdict = Err(("O16", format!("a reader at {} received offset {base}", position.offset)));
            }
            match known.committed_at(base) {
                Some(entry) if entry.chain == batch.chain => {}
                Some(_) => verdict = Err(("O2", format!("a reader sees another batch at offset {base}"))),
                None => verdict = Err(("O2", format!("a reader sees offset {base}, which is not committed"))),
            }
            records += u64::try_from(next.0 - position.offset.0.max(base.0)).unwrap_or(0);
            position.offset = next;
            position.last_epoch = Some(batch.header().leader_epoch);
        }
        if let Err((oracle, what)) = verdict
            && !known.is_excused
        {
            let what =
                format!("{}: {what}; the high watermark is {}", known.name, known.high_watermark());
            self.complain(oracle, what);
        }
        records
    }

    /// Checks that an `OffsetOutOfRange` error for `position` is justified (O19), and if so resets the position
    /// to the log start.
    fn out_of_range(&mut self, partition: TopicPartition, position: &mut Position) {
        let Some(known) = self.partition(partition) else { return };
        if position.offset <= known.high_watermark()
            && position.offset >= known.log_start
            && !known.is_excused
        {
            let what = format!("{}: offset {} is reported as out of range", known.name, position.offset);
            self.complain("O19", what);
            return;
        }
        position.offset = known.log_start.min(known.high_watermark());
        position.last_epoch = None;
    }

    /// Checks a latest offset that a leader returned to a client (O5). It must not exceed the high watermark,
    /// or be lower than an offset returned in an earlier leader epoch.
    fn latest_told(&mut self, partition: TopicPartition, epoch: LeaderEpoch, offset: Offset) {
        let Some(known) = self.partitions.get_mut(&partition) else { return };
        if offset > known.high_watermark() && !known.is_excused {
            let what = format!(
                "{}: {offset} is reported as the latest offset, beyond the high watermark",
                known.name
            );
            self.complain("O5", what);
            return;
        }
        let before = known.latest_told.range(..epoch).map(|(_, offset)| *offset).max();
        if let Some(before) = before.filter(|before| offset < *before)
            && !known.is_excused
        {
            let what =
                format!("{}: the latest offset is {offset} after {before} in an earlier epoch", known.name);
            self.complain("O5", what);
            return;
        }
        let told = known.latest_told.entry(epoch).or_insert(offset);
        *told = (*told).max(offset);
    }
}

//! A test shell for one group coordinator shard. It provides an in-memory log, a high watermark and a clock,
//! and collects the shard's outputs for the test to inspect.

use highwater_core::coordinator::group::{
    GroupConfig, GroupCoordinator, GroupDurable, GroupReply, GroupRequest,
};
use highwater_core::coordinator::{
    AppendId, Coordinator, CoordinatorShard, Effect, Input, LoadId, Logged, Record, ShardConfig,
};
use highwater_core::ids::{LeaderEpoch, Offset, Token};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_protocol::ErrorCode;
use std::time::Duration;

/// An observable output of the shard under test: an appended record, a logged event, a reply or a replay error.
#[derive(Debug)]
pub(crate) enum Output {
    Appended(Record),
    Event(String),
    Reply(Token, GroupReply),
    ReplayFailed(String),
}

/// A group coordinator shard together with the in-memory log of its partition and a simulated clock.
#[derive(Debug)]
pub(crate) struct Cell {
    pub(crate) shard: CoordinatorShard<GroupCoordinator>,
    pub(crate) log: Vec<Record>,
    /// The log end offset. After compaction it exceeds the number of records in `log`.
    end: i64,
    pub(crate) outputs: Vec<Output>,
    epoch: i32,
    now: Instant,
    wall_ms: i64,
    /// If true, the high watermark does not advance until `release_commits` is called.
    pub(crate) hold_commits: bool,
    /// If true, appends are queued and do not complete until `release_appends` is called.
    pub(crate) hold_appends: bool,
    /// If true, the shard's request to load the log stays pending until `release_load` is called.
    pub(crate) hold_load: bool,
    /// If set, the next append fails with this error.
    pub(crate) fail_next_append: Option<ErrorCode>,
    waiting_appends: Vec<(AppendId, Vec<Record>)>,
    waiting_load: Option<LoadId>,
}

impl Cell {
    pub(crate) fn new(config: GroupConfig, shard: ShardConfig) -> Self {
        Self {
            shard: CoordinatorShard::new(GroupCoordinator::new(config), shard),
            log: Vec::new(),
            end: 0,
            outputs: Vec::new(),
            epoch: 0,
            now: Instant::ZERO,
            wall_ms: 0,
            hold_commits: false,
            hold_appends: false,
            hold_load: false,
            fail_next_append: None,
            waiting_appends: Vec::new(),
            waiting_load: None,
        }
    }

    fn now(&self) -> Now {
        Now { mono: self.now, wall: Timestamp(self.wall_ms) }
    }

    pub(crate) fn request(&mut self, token: Token, request: GroupRequest) {
        self.hand_in(Input::Request { token, request });
    }

    /// Makes the shard the partition leader in a new leader epoch, as if it had won an election.
    pub(crate) fn lead(&mut self) {
        self.epoch += 1;
        self.hand_in(Input::Leads(Some(LeaderEpoch(self.epoch))));
    }

    pub(crate) fn resign(&mut self) {
        self.waiting_appends.clear();
        self.waiting_load = None;
        self.hand_in(Input::Leads(None));
    }

    /// Shifts the wall clock by `ms` without changing the monotonic clock, as when an operator sets the system
    /// time.
    pub(crate) fn jump_wall_ms(&mut self, ms: i64) {
        self.wall_ms += ms;
    }

    /// Advances both clocks by `ms`, and fires each of the shard's timeouts at its deadline.
    pub(crate) fn advance_ms(&mut self, ms: u64) {
        let to = self.now + Duration::from_millis(ms);
        loop {
            let due = self.shard.next_timeout().filter(|due| *due <= to).unwrap_or(to);
            let step = due.since(self.now);
            self.now = self.now + step;
            self.wall_ms += i64::try_from(step.as_millis()).expect("tests are short");
            let mut out = Outbox::new();
            self.shard.handle_timeout(self.now(), &mut out);
            self.carry_out(&mut out);
            self.check();
            if self.now >= to {
                return;
            }
        }
    }

    /// Compacts the log to the newest record of each key, as the log cleaner does. Tombstones are retained only
    /// if `retain_tombstones` is true.
    pub(crate) fn compact(&mut self, tombstones: bool) {
        let mut kept: Vec<Record> = Vec::new();
        for (i, record) in self.log.iter().enumerate() {
            let newest = !self.log[i + 1..].iter().any(|later| later.key == record.key);
            if newest && (tombstones || record.value.is_some()) {
                kept.push(record.clone());
            }
        }
        self.log = kept;
    }

    pub(crate) fn release_commits(&mut self) {
        self.hold_commits = false;
        self.hand_in(Input::HighWatermark(Offset(self.end)));
    }

    pub(crate) fn release_appends(&mut self) {
        self.hold_appends = false;
        while let Some((id, records)) =
            (!self.waiting_appends.is_empty()).then(|| self.waiting_appends.remove(0))
        {
            self.append(id, records);
        }
    }

    pub(crate) fn release_load(&mut self) {
        self.hold_load = false;
        if let Some(load) = self.waiting_load.take() {
            self.load(load);
        }
    }

    /// Replays the whole log into an empty state, and returns the resulting durable state.
    pub(crate) fn replayed(&self) -> GroupDurable {
        let mut durable = GroupDurable::default();
        for record in &self.log {
            GroupCoordinator::replay(&mut durable, Logged::plain(record))
                .expect("records that the shard wrote can be replayed");
        }
        durable
    }

    fn hand_in(&mut self, input: Input<GroupCoordinator>) {
        let mut out = Outbox::new();
        self.shard.handle(self.now(), input, &mut out);
        self.carry_out(&mut out);
        self.check();
    }

    fn carry_out(&mut self, out: &mut Outbox<Effect<GroupCoordinator>>) {
        for effect in out.drain().collect::<Vec<_>>() {
            match effect {
                Effect::Load { load } if self.hold_load => self.waiting_load = Some(load),
                Effect::Load { load } => self.load(load),
                Effect::Markers(..) => panic!("the group coordinator writes no transaction markers"),
                Effect::Append { id, epoch, records } => {
                    assert_eq!(
                        epoch,
                        LeaderEpoch(self.epoch),
                        "an append is bound to the epoch it was loaded under"
                    );
                    assert!(!records.is_empty(), "an append has records");
                    if self.hold_appends {
                        self.waiting_appends.push((id, records));
                    } else {
                        self.append(id, records);
                    }
                }
                Effect::Reply { token, reply } => self.outputs.push(Output::Reply(token, reply)),
                Effect::Event(event) => self.outputs.push(Output::Event(event.to_string())),
                Effect::ReplayFailed(error) => self.outputs.push(Output::ReplayFailed(format!("{error:?}"))),
            }
        }
    }

    fn load(&mut self, load: LoadId) {
        // Deliver the log in several chunks, as the real shell does.
        for piece in self.log.chunks(2).map(<[Record]>::to_vec).collect::<Vec<_>>() {
            self.hand_in(Input::Load { load, records: piece.into_iter().map(Logged::plain).collect() });
        }
        self.hand_in(Input::LoadFinished { load, end: Offset(self.end) });
        if !self.hold_commits {
            self.hand_in(Input::HighWatermark(Offset(self.end)));
        }
    }

    fn append(&mut self, id: AppendId, records: Vec<Record>) {
        if let Some(error) = self.fail_next_append.take() {
            return self.hand_in(Input::AppendFailed { id, error });
        }
        self.end += i64::try_from(records.len()).expect("the record count fits in i64");
        for record in records {
            self.log.push(record.clone());
            self.outputs.push(Output::Appended(record));
        }
        self.hand_in(Input::Appended { id, end: Offset(self.end) });
        if !self.hold_commits {
            self.hand_in(Input::HighWatermark(Offset(self.end)));
        }
    }

    /// Asserts the shard's own invariants and, when no append is pending, that its durable state equals a
    /// replay of the log (O24). Runs after every step.
    fn check(&self) {
        self.shard.assert_invariants();
        if self.waiting_appends.is_empty()
            && self.shard.is_settled()
            && let Some(durable) = self.shard.durable()
        {
            assert_eq!(durable, &self.replayed(), "durable state equals a replay of the log (O24)");
        }
    }
}

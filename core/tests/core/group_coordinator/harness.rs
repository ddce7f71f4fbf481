//! A test harness for one group coordinator shard, the coordinator of one `__consumer_offsets` partition. It
//! replaces the broker with an in-memory log, a high watermark and a clock, and collects the shard's outputs
//! for the test to inspect.

use highwater_core::coordinator::group::{
    GroupConfig, GroupCoordinator, GroupDurable, GroupReply, GroupRequest,
};
use highwater_core::coordinator::{
    AppendId, Coordinator, CoordinatorLogEntry, CoordinatorRecord, CoordinatorShard, LoadId, ShardConfig,
    ShardEffect, ShardInput,
};
use highwater_core::ids::{LeaderEpoch, Offset, Token};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_protocol::ErrorCode;
use std::time::Duration;

/// An observable output of the group coordinator under test: an appended record, a logged event, a reply or a
/// replay error.
#[derive(Debug)]
pub(crate) enum ShardOutput {
    Appended(CoordinatorRecord),
    Event(String),
    Reply(Token, GroupReply),
    ReplayFailed(String),
}

/// A test harness that runs the group coordinator of one `__consumer_offsets` partition (a shard) on an
/// in-memory log and a simulated clock.
#[derive(Debug)]
pub(crate) struct ShardHarness {
    pub(crate) shard: CoordinatorShard<GroupCoordinator>,
    pub(crate) log: Vec<CoordinatorRecord>,
    /// The end offset of the coordinator's log. After compaction it can exceed the number of records in `log`.
    log_end: i64,
    pub(crate) outputs: Vec<ShardOutput>,
    epoch: i32,
    now: Instant,
    wall_ms: i64,
    /// If true, the high watermark does not advance until `release_commits` is called.
    pub(crate) hold_commits: bool,
    /// If true, the coordinator's appends to its log are queued and do not complete until `release_appends` is
    /// called.
    pub(crate) hold_appends: bool,
    /// If true, the coordinator's request to load its log stays pending until `release_load` is called.
    pub(crate) hold_load: bool,
    /// If set, the coordinator's next append to its log fails with this error. That append clears the field.
    pub(crate) fail_next_append: Option<ErrorCode>,
    pending_appends: Vec<(AppendId, Vec<CoordinatorRecord>)>,
    pending_load: Option<LoadId>,
}

impl ShardHarness {
    pub(crate) fn new(config: GroupConfig, shard: ShardConfig) -> Self {
        Self {
            shard: CoordinatorShard::new(GroupCoordinator::new(config), shard),
            log: Vec::new(),
            log_end: 0,
            outputs: Vec::new(),
            epoch: 0,
            now: Instant::ZERO,
            wall_ms: 0,
            hold_commits: false,
            hold_appends: false,
            hold_load: false,
            fail_next_append: None,
            pending_appends: Vec::new(),
            pending_load: None,
        }
    }

    fn now(&self) -> Now {
        Now { mono: self.now, wall: Timestamp(self.wall_ms) }
    }

    pub(crate) fn request(&mut self, token: Token, request: GroupRequest) {
        self.handle_input(ShardInput::Request { token, request });
    }

    /// Makes the coordinator under test the leader of its partition in a new leader epoch. The coordinator then
    /// loads the log, unless `hold_load` is set.
    pub(crate) fn become_leader(&mut self) {
        self.epoch += 1;
        self.handle_input(ShardInput::Leadership(Some(LeaderEpoch(self.epoch))));
    }

    pub(crate) fn resign(&mut self) {
        self.pending_appends.clear();
        self.pending_load = None;
        self.handle_input(ShardInput::Leadership(None));
    }

    /// Shifts the wall clock by `ms` without changing the monotonic clock, as when an operator sets the system
    /// time.
    pub(crate) fn jump_wall_ms(&mut self, ms: i64) {
        self.wall_ms += ms;
    }

    /// Advances the monotonic clock and the wall clock by `ms`, and fires each of the coordinator's timeouts at
    /// its deadline.
    pub(crate) fn advance_ms(&mut self, ms: u64) {
        let target = self.now + Duration::from_millis(ms);
        loop {
            let deadline = self.shard.next_timeout().filter(|deadline| *deadline <= target).unwrap_or(target);
            let elapsed = deadline.since(self.now);
            self.now = self.now + elapsed;
            self.wall_ms += i64::try_from(elapsed.as_millis()).expect("tests are short");
            let mut out = Outbox::new();
            self.shard.handle_timeout(self.now(), &mut out);
            self.apply_effects(&mut out);
            self.check_invariants();
            if self.now >= target {
                return;
            }
        }
    }

    /// Compacts the log to the newest record of each key, as the log cleaner does. Tombstones are retained only
    /// if `retain_tombstones` is true.
    pub(crate) fn compact(&mut self, retain_tombstones: bool) {
        let mut retained: Vec<CoordinatorRecord> = Vec::new();
        for (i, record) in self.log.iter().enumerate() {
            let is_newest = !self.log[i + 1..].iter().any(|later| later.key == record.key);
            if is_newest && (retain_tombstones || record.value.is_some()) {
                retained.push(record.clone());
            }
        }
        self.log = retained;
    }

    pub(crate) fn release_commits(&mut self) {
        self.hold_commits = false;
        self.handle_input(ShardInput::HighWatermark(Offset(self.log_end)));
    }

    pub(crate) fn release_appends(&mut self) {
        self.hold_appends = false;
        while let Some((id, records)) =
            (!self.pending_appends.is_empty()).then(|| self.pending_appends.remove(0))
        {
            self.append(id, records);
        }
    }

    pub(crate) fn release_load(&mut self) {
        self.hold_load = false;
        if let Some(load) = self.pending_load.take() {
            self.load(load);
        }
    }

    /// Replays the whole log into an empty state, and returns the resulting durable state.
    pub(crate) fn replay_log(&self) -> GroupDurable {
        let mut durable = GroupDurable::default();
        for record in &self.log {
            GroupCoordinator::replay(&mut durable, CoordinatorLogEntry::non_transactional(record))
                .expect("records that the shard wrote can be replayed");
        }
        durable
    }

    fn handle_input(&mut self, input: ShardInput<GroupCoordinator>) {
        let mut out = Outbox::new();
        self.shard.handle(self.now(), input, &mut out);
        self.apply_effects(&mut out);
        self.check_invariants();
    }

    fn apply_effects(&mut self, out: &mut Outbox<ShardEffect<GroupCoordinator>>) {
        for effect in out.drain().collect::<Vec<_>>() {
            match effect {
                ShardEffect::Load { load } if self.hold_load => self.pending_load = Some(load),
                ShardEffect::Load { load } => self.load(load),
                ShardEffect::SendMarkers(..) => panic!("the group coordinator writes no transaction markers"),
                ShardEffect::Append { id, epoch, records } => {
                    assert_eq!(
                        epoch,
                        LeaderEpoch(self.epoch),
                        "an append is bound to the epoch it was loaded under"
                    );
                    assert!(!records.is_empty(), "an append has records");
                    if self.hold_appends {
                        self.pending_appends.push((id, records));
                    } else {
                        self.append(id, records);
                    }
                }
                ShardEffect::Reply { token, reply } => self.outputs.push(ShardOutput::Reply(token, reply)),
                ShardEffect::Event(event) => self.outputs.push(ShardOutput::Event(event.to_string())),
                ShardEffect::ReplayFailed(error) => {
                    self.outputs.push(ShardOutput::ReplayFailed(format!("{error:?}")));
                }
            }
        }
    }

    fn load(&mut self, load: LoadId) {
        // Deliver the log in several chunks, as the broker does.
        for chunk in self.log.chunks(2).map(<[CoordinatorRecord]>::to_vec).collect::<Vec<_>>() {
            self.handle_input(ShardInput::Load {
                load,
                records: chunk.into_iter().map(CoordinatorLogEntry::non_transactional).collect(),
            });
        }
        self.handle_input(ShardInput::LoadFinished { load, end: Offset(self.log_end) });
        if !self.hold_commits {
            self.handle_input(ShardInput::HighWatermark(Offset(self.log_end)));
        }
    }

    fn append(&mut self, id: AppendId, records: Vec<CoordinatorRecord>) {
        if let Some(error) = self.fail_next_append.take() {
            return self.handle_input(ShardInput::AppendFailed { id, error });
        }
        self.log_end += i64::try_from(records.len()).expect("the record count fits in i64");
        for record in records {
            self.log.push(record.clone());
            self.outputs.push(ShardOutput::Appended(record));
        }
        self.handle_input(ShardInput::Appended { id, end: Offset(self.log_end) });
        if !self.hold_commits {
            self.handle_input(ShardInput::HighWatermark(Offset(self.log_end)));
        }
    }

    /// Asserts the coordinator's internal invariants. If the coordinator is active and has no append pending,
    /// also asserts that its durable state equals a replay of the log (O24). Runs after every input and
    /// timeout.
    fn check_invariants(&self) {
        self.shard.assert_invariants();
        if self.pending_appends.is_empty()
            && self.shard.is_settled()
            && let Some(durable) = self.shard.durable()
        {
            assert_eq!(durable, &self.replay_log(), "durable state equals a replay of the log (O24)");
        }
    }
}

//! The shell around the node's [cold read machine](highwater_tier::cold): its lock, its requests to the object
//! store, and its timer.
//!
//! Readers call the machine while they hold a fetch's lock, and waking a fetch needs the same lock. So readers
//! only notify a single task, which carries out all effects.

use super::cold_answers::Unsent;
use crate::forward::Responder;
use crate::partition::Shell;
use crate::runtime::clock::Clock;
use crate::runtime::jobs::Jobs;
use crate::view::View;
use bytes::Bytes;
use highwater_core::config::TieringConfig;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_tier::cold::{ColdFigures, ColdReads, ColdSettings, Damage, Effect, Get};
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// When no cold read has obtained memory for this long, the node closes the connections whose responses have
/// been unsent for at least as long.
const STALL_MAX: Duration = Duration::from_secs(5);

/// Reads records that exist only in the object store (cold reads), for all partitions of a node.
#[derive(Debug)]
pub struct ColdReader {
    clock: Clock,
    inner: Mutex<Inner>,
    /// Wakes the `run` task when the machine has new effects or an earlier timeout.
    news: Notify,
    unsent: Unsent,
    /// The worker that verifies data received from the store. Verification takes time per byte, and must not
    /// delay other clients.
    checks: Arc<Jobs>,
}

#[derive(Debug)]
struct Inner {
    reads: ColdReads,
    /// The deadline of the `run` task's timer, or `None` if no timer is set.
    wakes_at: Option<Instant>,
}

impl ColdReader {
    /// Creates the node's cold reader. It loads nothing until the [`run`] task has started.
    pub(crate) fn new(clock: Clock, config: &TieringConfig) -> Arc<Self> {
        let inner = Mutex::new(Inner { reads: ColdReads::new(ColdSettings::of(config)), wakes_at: None });
        Arc::new(Self {
            clock,
            inner,
            news: Notify::new(),
            unsent: Unsent::default(),
            checks: Arc::new(Jobs::new()),
        })
    }

    /// Returns the worker that verifies downloaded data. The node must start it.
    pub(crate) const fn checks(&self) -> &Arc<Jobs> {
        &self.checks
    }

    /// Returns the cold read statistics for operators.
    pub fn figures(&self) -> ColdFigures {
        self.inner.lock().reads.figures()
    }

    /// Runs `step` on the cold read machine under its lock, and wakes the `run` task if necessary. No other
    /// lock may be acquired inside `step`.
    pub(crate) fn with<T>(&self, step: impl FnOnce(&mut ColdReads, Instant) -> T) -> T {
        let mut inner = self.inner.lock();
        let result = step(&mut inner.reads, self.clock.mono());
        let is_earlier =
            inner.reads.next_timeout().is_some_and(|at| inner.wakes_at.is_none_or(|armed| at < armed));
        let has_news = is_earlier || inner.reads.has_effects();
        drop(inner);
        if has_news {
            self.news.notify_one();
        }
        result
    }

    /// Starts to track a response with cold records that is about to be sent, so that a client that does not
    /// read it can be disconnected. See [`UnsentResponses`].
    pub(crate) fn hand_out<'a>(&self, to: &Responder, records: impl Iterator<Item = &'a mut Bytes>) {
        let mut records = records.filter(|bytes| !bytes.is_empty()).peekable();
        if records.peek().is_some()
            && let Some(connection) = to.connection()
        {
            self.unsent.add(self.clock.mono(), connection, records);
        }
    }

    /// Reclaims memory from clients that do not read their responses, if other reads have waited too long for
    /// it. Returns the number of connections closed.
    fn close_stalled(&self) -> usize {
        let now = self.clock.mono();
        let lacks_memory_for = self.inner.lock().reads.lacks_memory_for(now);
        if lacks_memory_for < STALL_MAX { 0 } else { self.unsent.close_older(now - STALL_MAX) }
    }

    /// Applies `settings` and handles timeouts. Returns the effects produced since the last call, and the next
    /// deadline.
    fn turn(&self, settings: ColdSettings) -> (Vec<Effect>, Option<Instant>) {
        let mut inner = self.inner.lock();
        let now = self.clock.mono();
        inner.reads.configure(now, settings);
        inner.reads.handle_timeout(now);
        #[cfg(sim)]
        inner.reads.assert_invariants();
        inner.wakes_at = inner.reads.next_timeout();
        (inner.reads.take_effects(), inner.wakes_at)
    }

    async fn get(self: Arc<Self>, store: Option<Arc<dyn Store>>, get: Get) {
        let answer = match store {
            Some(store) => store.get(&get.object().to_string(), get.range()).await,
            None => Err(StoreError::new(StoreErrorKind::Unavailable, "no object store is set")),
        };
        // The reader owns the job queue, so a queued job must not keep the reader alive.
        let me = Arc::downgrade(&self);
        self.checks.submit(move || {
            let loaded = get.check(answer);
            if let Some(me) = me.upgrade() {
                me.with(|reads, now| reads.loaded(now, loaded));
            }
        });
    }
}

/// Carries out the effects of cold reads until the task is dropped.
pub(crate) async fn run(shell: Arc<Shell>, view: Arc<View>) {
    let cold = &shell.cold;
    loop {
        let (effects, next) = cold.turn(ColdSettings::of(&view.broker_config().tiering));
        for effect in effects {
            match effect {
                Effect::Get(get) => {
                    let store = shell.bucket.store();
                    if store.is_none() {
                        tell_no_store(&shell);
                    }
                    tokio::spawn(cold.clone().get(store, get));
                }
                Effect::Answered(partition) => {
                    if let Some(partition) = view.partition_table().get(partition) {
                        partition.store_answered();
                    }
                }
                Effect::Damaged(damage) => {
                    shell.bucket.count_damage();
                    tell_damage(&view, &damage);
                }
            }
        }
        tell_closed(&shell, cold.close_stalled());
        cold.clock.before(next, cold.news.notified()).await;
    }
}

fn tell_closed(shell: &Shell, connections: usize) {
    if connections > 0
        && let Some(suppressed) = shell.notice_is_due("stalled cold readers".to_owned())
    {
        tracing::warn!(
            connections,
            suppressed,
            "closed the connections of consumers that did not take their records from the object store, because other reads were waiting \
             for that memory. The consumers will fetch again. Increase highwater.tiering.read.memory.bytes for more memory"
        );
    }
}

/// Logs, with a rate limit, that clients request cold records although no store is configured. A failing store
/// raises its own alarm, but a missing store cannot.
fn tell_no_store(shell: &Shell) {
    if let Some(suppressed) = shell.notice_is_due("cold reads without a store".to_owned()) {
        tracing::error!(
            suppressed,
            "clients request records that lie only in the object store, but this broker has none: check highwater.tiering.url"
        );
    }
}

fn tell_damage(view: &View, Damage { object, first, next, cause }: &Damage) {
    let image = view.image();
    let Some(topic) = image.topic_by_id(object.partition.topic_id) else { return };
    let (first, last) = (first.0, next.0 - 1);
    tracing::error!(
        topic = %topic.name, partition = object.partition.partition.0, %object, first, last, %cause,
        "an object in the store is damaged or missing: offsets {first} to {last} cannot be read until it is restored. \
         Consumers can resume at offset {next}"
    );
}

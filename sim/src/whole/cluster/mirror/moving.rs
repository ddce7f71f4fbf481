//! The cutover phase of a mirror run: `promote` or `failover` runs while the copy lags, and nodes crash at the
//! steps of the command.

use super::faults::set_link_cut;
use super::ledger::{Side, Stage};
use super::{NODES, ORDERS, PLACES, Pair, RETAINED, operator};
use crate::whole::machine::{End, Machine};
use highwater_core::metadata::MirrorPhase;
use highwater_core::replica::is_promoted;
use highwater_mirror::message::Command;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long to wait for the command to reach a step. After this timeout, no crash is injected at that step.
const STEP_MS_MAX: u64 = 8000;

/// The progress of a `promote` or `failover` command as the simulator observes it. A command passes through the
/// steps in declaration order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    /// The command has been sent, and has had no visible effect yet.
    Sent,
    /// The controller has appended, but not yet committed, the metadata batch that starts the promotion or
    /// failover of the topics.
    Closing,
    /// A node has applied the metadata batch that starts the promotion or failover.
    Closed,
    /// The controller has appended a further metadata batch, usually the one that makes the topics writable.
    Opening,
    /// A node has applied the metadata batch that makes the topics writable.
    Opened,
    /// A promoted leader has appended its first batch: an abort marker, or records.
    Written,
}

/// The action that ends a fault injected during the cutover.
enum Undo {
    Start(Side, usize),
    MendLink,
}

impl Pair {
    pub(super) async fn move_over(&mut self) -> Option<()> {
        self.enter(Stage::Moving).await?;
        self.start_writers(Side::Source, Stage::Closing);
        self.start_writers(Side::Ours, Stage::Over);
        self.pass_within(300, 1500).await?;
        let mut undos = Vec::new();
        let fails_over = self.rng.happens(400);
        let command =
            if fails_over { self.lose_source().await? } else { self.stop_at_source(&mut undos).await? };

        let (client, migration) = (self.client(Side::Ours, "operator"), self.migration.clone());
        let moved = self.clients.spawn(async move {
            operator::insist(client, command).await;
            migration.enter(Stage::Moved);
        });
        self.crash_at_steps(undos).await?;
        if !fails_over {
            self.source.heal().await;
        }
        self.ours.heal().await;
        self.finish(if fails_over { "`failover`" } else { "`promote`" }, moved).await?;
        self.migration
            .count(|totals| if fails_over { totals.failovers += 1 } else { totals.promotions += 1 });

        let ms = self.rng.within(1000, 4000);
        self.draw_trouble().make(&mut self.ours, ms).await;
        self.heal_ours().await
    }

    /// Prepares a failover: usually kills or disconnects the source while its clients are active. A source that
    /// is only disconnected becomes reachable again later. Returns the `failover` command.
    async fn lose_source(&mut self) -> Option<Command> {
        self.migration.ledger().fails_over = true;
        if self.rng.happens(600) {
            (0..NODES).for_each(|at| self.source.end_if_running(at, End::Kill));
        } else if self.rng.happens(700) {
            set_link_cut(&self.migration, &Vec::from_iter(0..NODES), true);
        }
        self.pass_within(0, 500).await?;
        self.migration.enter(Stage::Closing);
        Some(Command::Failover(operator::scope(&[])))
    }

    /// Prepares a promotion: stops the source's clients, often while the link is disconnected. Returns the
    /// `promote` command.
    async fn stop_at_source(&mut self, undos: &mut Vec<(Instant, Undo)>) -> Option<Command> {
        let command = Command::Promote { scope: operator::scope(&[]), fences: false };
        if self.rng.happens(150) {
            self.abandon(command.clone()).await?;
        }
        if self.rng.happens(600) {
            let nodes = Vec::from_iter((0..NODES).filter(|_| self.rng.happens(600)));
            set_link_cut(&self.migration, &nodes, true);
            self.pass_within(100, 800).await?;
            undos.push((Instant::now() + Duration::from_millis(self.rng.within(0, 3000)), Undo::MendLink));
        }
        self.enter(Stage::Closing).await?;
        Some(command)
    }

    /// Sends `promote` once without retrying, and checks that the interrupted promotion lapses (L13). The
    /// promotion cannot succeed, because the source's producers are still writing.
    async fn abandon(&mut self, command: Command) -> Option<()> {
        let mut client = self.client(Side::Ours, "operator");
        let attempt = self.clients.spawn(async move { operator::ask(&mut client, &command).await });
        self.finish("an attempt of `promote`", attempt).await?;
        let has_lapsed = |pair: &Self| match pair.phase() {
            Some(MirrorPhase::Copying) => Ok(()),
            phase => Err(format!("the promotion was abandoned, but {ORDERS} is {phase:?}")),
        };
        self.await_that("L13", &has_lapsed).await?;
        self.migration.count(|totals| totals.lapses += 1);
        Some(())
    }

    fn phase(&self) -> Option<MirrorPhase> {
        let image = self.ours.newest_image()?;
        Some(image.mirrors().topic(image.topic(ORDERS)?.id)?.phase.clone())
    }

    fn active_controller(&self) -> Option<usize> {
        let is_active = |machine: &Machine| machine.node().is_some_and(|node| node.controller().is_active());
        self.ours.machines.iter().position(is_active)
    }

    fn step(&self) -> Step {
        let controller = self.active_controller().and_then(|at| self.ours.machines[at].node());
        let is_committing = controller.is_some_and(|node| {
            node.controller().inspect(|quorum, _| quorum.log_end()) > Some(node.image().offset())
        });
        let has_written = |name| {
            let Some((_, partition)) = self.ours.leader_of((name, 0)) else { return false };
            let epoch = partition.inspect(|replica, _| replica.epochs().epoch_of(replica.log_end().plus(-1)));
            epoch.ok().flatten().is_some_and(is_promoted)
        };
        match self.phase() {
            None | Some(MirrorPhase::Copying) if is_committing => Step::Closing,
            None | Some(MirrorPhase::Copying) => Step::Sent,
            Some(MirrorPhase::Promoting | MirrorPhase::FailingOver) if is_committing => Step::Opening,
            Some(MirrorPhase::Promoting | MirrorPhase::FailingOver) => Step::Closed,
            Some(_) if [ORDERS, PLACES, RETAINED].into_iter().any(has_written) => Step::Written,
            Some(_) => Step::Opened,
        }
    }

    /// Waits for each step of the command, and may crash nodes at that step. Polls every millisecond, because
    /// some steps last only as long as one message is in transit.
    async fn crash_at_steps(&mut self, mut undos: Vec<(Instant, Undo)>) -> Option<()> {
        for step in [Step::Closing, Step::Closed, Step::Opening, Step::Opened, Step::Written] {
            for waited_ms in 0..STEP_MS_MAX {
                if self.step() >= step {
                    break;
                }
                sleep(Duration::from_millis(1)).await;
                self.undo_what_is_due(&mut undos).await;
                if waited_ms % 20 == 0 {
                    self.source.observe();
                    self.ours.observe();
                    self.check_sound()?;
                }
            }
            if self.step() == step && self.rng.happens(400) {
                self.crash(step, &mut undos);
            }
        }
        self.pass_within(0, 2500).await
    }

    async fn undo_what_is_due(&mut self, undos: &mut Vec<(Instant, Undo)>) {
        let now = Instant::now();
        for (_, undo) in Vec::from_iter(undos.extract_if(.., |(at, _)| *at <= now)) {
            match undo {
                Undo::Start(Side::Ours, at) => self.ours.start(at).await,
                Undo::Start(Side::Source, at) => self.source.start(at).await,
                Undo::MendLink => set_link_cut(&self.migration, &Vec::from_iter(0..NODES), false),
            }
        }
    }

    /// Crashes the target's active controller, a target partition leader, all target nodes, or a source
    /// partition leader, and schedules the restarts in `recoveries`.
    fn crash(&mut self, step: Step, undos: &mut Vec<(Instant, Undo)>) {
        let topic = *self.rng.pick(&[ORDERS, PLACES, RETAINED]);
        let (side, victims) = match self.rng.below(8) {
            0..=2 => (Side::Ours, Vec::from_iter(self.active_controller())),
            3..=5 => (Side::Ours, Vec::from_iter(self.ours.leader_of((topic, 0)).map(|(at, _)| at))),
            6 => (Side::Ours, Vec::from_iter(0..NODES)),
            _ => (Side::Source, Vec::from_iter(self.source.leader_of((topic, 0)).map(|(at, _)| at))),
        };
        let cluster = if side == Side::Ours { &mut self.ours } else { &mut self.source };
        for at in victims {
            if cluster.machines[at].node().is_none() || !cluster.may_die(at) {
                continue;
            }
            cluster.world.note(format_args!("crash at step {step:?}"));
            let how = cluster.bound(at, *self.rng.pick(&[End::Kill, End::PowerCut]));
            cluster.end(at, how);
            self.migration.count(|totals| totals.crashes_at_steps += 1);
            undos.push((
                Instant::now() + Duration::from_millis(self.rng.within(0, 3000)),
                Undo::Start(side, at),
            ));
        }
    }
}

//! Simulates the mirror's operator and the active controller's work for the mirror. The operator alternates
//! between observing the source cluster and the target's partition leaders, and planning a command from that
//! slightly stale observation.

use super::source::{SOURCE_CLUSTER_ID, SourceCluster};
use super::{MIRROR_NAME, MIRRORED_TOPIC};
use crate::direct::env::SimEnv;
use crate::direct::node::meta::CommitWaiter;
use crate::direct::node::{Node, NodeRunState};
use crate::direct::queue::{MILLI, SimTime};
use crate::shared::rng::Rng;
use highwater_core::config::ConfigMap;
use highwater_core::ids::TopicId;
use highwater_core::metadata::{MetadataImage, Mirror, MirrorPhase, PlanContext};
use highwater_core::time::Timestamp;
use highwater_mirror::catalog::SourceCatalog;
use highwater_mirror::message::{MirrorScope, encode_client_settings};
use highwater_mirror::plan::{self, MirrorPlanResult, TruncationContext};
use highwater_mirror::promotion::SourceEnds;
use highwater_mirror::status::{CopyState, PartitionReports};

/// The id of the mirrored topic in the target cluster.
pub(super) const TARGET_TOPIC_ID: TopicId = TopicId([0xc0; 16]);

/// The goal of the simulated administrator who sends the mirror's commands: to keep copying, or to make the
/// mirrored topic writable by a promotion or a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OperatorGoal {
    Copy,
    Promote,
    FailOver,
}

/// A snapshot of the source's topics and end offsets, and of the target leaders' reports on their copying
/// progress. The controller plans the next mirror command from it.
#[derive(Debug)]
struct MirrorObservation {
    catalog: SourceCatalog,
    ends: SourceEnds,
    reports: PartitionReports,
    goal: OperatorGoal,
}

#[derive(Debug)]
pub(super) struct MirrorOperator {
    rng: Rng,
    /// The time of the simulated administrator's next action. The actions alternate: it takes a snapshot of the
    /// source cluster and the copying progress, and later plans a mirror command from that snapshot.
    due_at: SimTime,
    observation: Option<MirrorObservation>,
    /// The reasons why the last `promote` attempt could not complete, for violation messages.
    pub(super) promotion_blockers: Vec<String>,
}

impl MirrorOperator {
    pub(super) const fn new(rng: Rng) -> Self {
        Self { rng, due_at: 0, observation: None, promotion_blockers: Vec::new() }
    }

    pub(super) const fn needs_reports(&self, env: &SimEnv) -> bool {
        self.observation.is_none() && env.now >= self.due_at
    }

    pub(super) fn observe(
        &mut self,
        env: &SimEnv,
        source: &SourceCluster,
        reports: PartitionReports,
        goal: OperatorGoal,
    ) {
        self.observation =
            Some(MirrorObservation { catalog: source.catalog(), ends: source.ends(), reports, goal });
        let age_max = *self.rng.pick(&[20 * MILLI, 20 * MILLI, 500 * MILLI]);
        self.due_at = env.now + self.rng.below(age_max);
    }

    /// Plans and submits the simulated administrator's next mirror command, on a node that believes it is the
    /// active controller. The command is based on an earlier snapshot of the source cluster and the copying
    /// progress.
    ///
    /// Does nothing without a snapshot or before `due_at`. Otherwise consumes the snapshot, even if no such
    /// node is up.
    pub(super) fn act_if_due(&mut self, env: &mut SimEnv, nodes: &mut [Node]) {
        let Some(observation) = self.observation.take_if(|_| env.now >= self.due_at) else { return };
        self.due_at = env.now + self.rng.within(10 * MILLI, 200 * MILLI);
        let is_active = |node: &&mut Node| {
            node.run_state == NodeRunState::Up && node.meta().is_some_and(|meta| meta.quorum().is_active())
        };
        let Some(node) = nodes.iter_mut().find(is_active) else { return };
        node.step(env, |process, env| {
            let now = env.clock().wall;
            let planned = process
                .meta
                .plan(|controller, context| self.plan(controller.latest(), context, &observation, now));
            // Ignore a rejected command, because the operator sends another command later.
            let Some((command, Ok((records, notes)))) = planned else { return };
            if !records.is_empty() {
                env.record_key_event(format_args!("plans `{command}` for the mirror: {notes:?}"));
                env.totals.admin_requests += 1;
                process.meta.submit(env, records, CommitWaiter::NoReply);
            } else if command == "promote" {
                self.promotion_blockers = notes;
            }
        });
    }

    /// Chooses and plans the simulated administrator's next mirror command. Returns the command's name and the
    /// result of planning it. On success, the result holds the metadata records to append and the messages for
    /// the administrator.
    fn plan(
        &mut self,
        image: &MetadataImage,
        context: PlanContext<'_>,
        observation: &MirrorObservation,
        now: Timestamp,
    ) -> (&'static str, MirrorPlanResult) {
        let Some(mirror) = image.mirrors().get(MIRROR_NAME) else {
            return ("create", plan::create(image, MIRROR_NAME, &definition()));
        };
        let copy = image.topic(MIRRORED_TOPIC).and_then(|topic| image.mirrors().topic(topic.id));
        let Some(copy) = copy.filter(|_| self.rng.happens(700)) else {
            let (records, findings) =
                plan::follow(image, context, MIRROR_NAME, &observation.catalog, (&[TARGET_TOPIC_ID], now));
            return ("follow", Ok((records, findings.iter().map(ToString::to_string).collect())));
        };
        let all = MirrorScope { mirror: MIRROR_NAME.to_owned(), topics: Vec::new() };
        let resume = |truncation| plan::resume(image, &all, &observation.reports, truncation);
        let truncate =
            || ("resume --truncate", resume(Some(TruncationContext { catalog: &observation.catalog, now })));
        let has_stopped =
            observation.reports.values().any(|report| matches!(report.state, CopyState::Stopped(_)));
        match (observation.goal, &copy.phase) {
            (OperatorGoal::Copy, _) => match self.rng.below(30) {
                0 => ("pause", plan::pause(image, &all)),
                1..=8 => truncate(),
                9..=12 => ("resume", resume(None)),
                _ => ("status", Ok(Default::default())),
            },
            (_, MirrorPhase::Promoted(_) | MirrorPhase::FailedOver(_)) => ("status", Ok(Default::default())),
            (_, MirrorPhase::Promoting | MirrorPhase::FailingOver) if self.rng.happens(50) => {
                ("lapse", Ok((plan::expire_cutover(image, &[TARGET_TOPIC_ID]), Vec::new())))
            }
            (OperatorGoal::Promote, _) if mirror.is_paused || has_stopped => truncate(),
            (OperatorGoal::Promote, MirrorPhase::Promoting) => (
                "promote",
                plan::promote(image, &[(TARGET_TOPIC_ID, observation.ends.clone())], &observation.reports),
            ),
            (OperatorGoal::Promote, _) => ("begin to promote", plan::start_promotion(image, &all, false)),
            (OperatorGoal::FailOver, MirrorPhase::FailingOver) => {
                ("failover", plan::fail_over(image, &all, &observation.reports))
            }
            (OperatorGoal::FailOver, _) => ("begin to fail over", plan::start_failover(image, &all)),
        }
    }
}

fn definition() -> Mirror {
    Mirror {
        bootstrap: "source:9092".to_owned(),
        client: encode_client_settings(&ConfigMap::new()),
        cluster_id: SOURCE_CLUSTER_ID.to_owned(),
        topics: ".*".to_owned(),
        groups: ".*".to_owned(),
        should_copy_rules: false,
        has_local_retention: false,
        bytes_per_second_max: None,
        interval_ms: 300,
        is_paused: false,
        schemas_url: None,
    }
}

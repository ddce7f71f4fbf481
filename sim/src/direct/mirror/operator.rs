//! Simulates the mirror's operator and the active controller's work for the mirror. Each plan is based on a
//! slightly stale observation of the source and the leaders.

use super::source::{CLUSTER, Source};
use super::{COPIED, MIRROR};
use crate::direct::env::Env;
use crate::direct::node::meta::Then;
use crate::direct::node::{Node, Standing};
use crate::direct::queue::{MILLI, Time};
use crate::shared::rng::Rng;
use highwater_core::config::ConfigMap;
use highwater_core::ids::TopicId;
use highwater_core::metadata::{MetadataImage, Mirror, MirrorPhase, PlanContext};
use highwater_core::time::Timestamp;
use highwater_mirror::catalog::Catalog;
use highwater_mirror::message::{Scope, seal_client};
use highwater_mirror::plan::{self, Planned, Truncation};
use highwater_mirror::promotion::SourceEnds;
use highwater_mirror::status::{CopyState, Reports};

/// The id of the mirrored topic in the target cluster.
pub(super) const ID: TopicId = TopicId([0xc0; 16]);

/// The state that the operator is trying to reach: ongoing copying, a promotion or a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    Copy,
    Promote,
    FailOver,
}

/// A snapshot of the source's catalog and end offsets and of the leaders' reports, on which the controller
/// bases its next plan.
#[derive(Debug)]
struct Look {
    catalog: Catalog,
    ends: SourceEnds,
    reports: Reports,
    goal: Goal,
}

#[derive(Debug)]
pub(super) struct Operator {
    rng: Rng,
    /// The time of the next observation or, if an observation is pending, of the plan that uses it.
    due_at: Time,
    look: Option<Look>,
    /// The reasons why the last `promote` attempt could not complete, for violation messages.
    pub(super) waits_for: Vec<String>,
}

impl Operator {
    pub(super) const fn new(rng: Rng) -> Self {
        Self { rng, due_at: 0, look: None, waits_for: Vec::new() }
    }

    pub(super) const fn wants_reports(&self, env: &Env) -> bool {
        self.look.is_none() && env.now >= self.due_at
    }

    pub(super) fn look(&mut self, env: &Env, source: &Source, reports: Reports, goal: Goal) {
        self.look = Some(Look { catalog: source.catalog(), ends: source.ends(), reports, goal });
        let age_max = *self.rng.pick(&[20 * MILLI, 20 * MILLI, 500 * MILLI]);
        self.due_at = env.now + self.rng.below(age_max);
    }

    /// If an observation is pending and its plan is due, plans and submits the next mirror command on a node
    /// that believes it is the active controller.
    pub(super) fn act_if_due(&mut self, env: &mut Env, nodes: &mut [Node]) {
        let Some(look) = self.look.take_if(|_| env.now >= self.due_at) else { return };
        self.due_at = env.now + self.rng.within(10 * MILLI, 200 * MILLI);
        let is_active = |node: &&mut Node| {
            node.standing == Standing::Up && node.meta().is_some_and(|meta| meta.quorum().is_active())
        };
        let Some(node) = nodes.iter_mut().find(is_active) else { return };
        node.step(env, |process, env| {
            let now = env.clock().wall;
            let planned =
                process.meta.plan(|controller, context| self.plan(controller.latest(), context, &look, now));
            // Ignore a rejected command, because the operator sends another command later.
            let Some((command, Ok((records, notes)))) = planned else { return };
            if !records.is_empty() {
                env.tell(format_args!("plans `{command}` for the mirror: {notes:?}"));
                env.totals.admin += 1;
                process.meta.submit(env, records, Then::Nobody);
            } else if command == "promote" {
                self.waits_for = notes;
            }
        });
    }

    /// Chooses the operator's next command, and returns the command's name and its plan.
    fn plan(
        &mut self,
        image: &MetadataImage,
        context: PlanContext<'_>,
        look: &Look,
        now: Timestamp,
    ) -> (&'static str, Planned) {
        let Some(mirror) = image.mirrors().get(MIRROR) else {
            return ("create", plan::create(image, MIRROR, &definition()));
        };
        let copy = image.topic(COPIED).and_then(|topic| image.mirrors().topic(topic.id));
        let Some(copy) = copy.filter(|_| self.rng.happens(700)) else {
            let (records, findings) = plan::follow(image, context, MIRROR, &look.catalog, (&[ID], now));
            return ("follow", Ok((records, findings.iter().map(ToString::to_string).collect())));
        };
        let all = Scope { mirror: MIRROR.to_owned(), topics: Vec::new() };
        let resume = |cut| plan::resume(image, &all, &look.reports, cut);
        let truncate = || ("resume --truncate", resume(Some(Truncation { catalog: &look.catalog, now })));
        let has_stopped = look.reports.values().any(|report| matches!(report.state, CopyState::Stopped(_)));
        match (look.goal, &copy.phase) {
            (Goal::Copy, _) => match self.rng.below(30) {
                0 => ("pause", plan::pause(image, &all)),
                1..=8 => truncate(),
                9..=12 => ("resume", resume(None)),
                _ => ("status", Ok(Default::default())),
            },
            (_, MirrorPhase::Promoted(_) | MirrorPhase::FailedOver(_)) => ("status", Ok(Default::default())),
            (_, MirrorPhase::Promoting | MirrorPhase::FailingOver) if self.rng.happens(50) => {
                ("lapse", Ok((plan::lapse(image, &[ID]), Vec::new())))
            }
            (Goal::Promote, _) if mirror.is_paused || has_stopped => truncate(),
            (Goal::Promote, MirrorPhase::Promoting) => {
                ("promote", plan::promote(image, &[(ID, look.ends.clone())], &look.reports))
            }
            (Goal::Promote, _) => ("begin to promote", plan::begin_promotion(image, &all, false)),
            (Goal::FailOver, MirrorPhase::FailingOver) => {
                ("failover", plan::fail_over(image, &all, &look.reports))
            }
            (Goal::FailOver, _) => ("begin to fail over", plan::begin_failover(image, &all)),
        }
    }
}

fn definition() -> Mirror {
    Mirror {
        bootstrap: "source:9092".to_owned(),
        client: seal_client(&ConfigMap::new()),
        cluster_id: CLUSTER.to_owned(),
        topics: ".*".to_owned(),
        groups: ".*".to_owned(),
        copies_rules: false,
        keeps_longer: false,
        bytes_per_second_max: None,
        interval_ms: 300,
        is_paused: false,
        schemas_url: None,
    }
}

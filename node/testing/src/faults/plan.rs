//! Counts requests, decides which fault is due, and ends faults with their tests.

use super::armed::{ArmedFault, Injection, Origin};
use super::fault::{Fault, FaultEffect};
use super::names::pattern;
use super::owners::Owners;
use super::seeded::draw;
use super::selector::FaultFilter;
use super::usage::{SenderInfo, Usage};
use super::{Effect, Request, RequestInfo, Trouble};
use crate::Setup;
use crate::nodes::ClientRole;
use crate::timeline::{Fact, PartitionName};
use highwater_core::sorted::SortedSet;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The maximum number of topics and groups for which a seed generates faults.
const SUBJECTS_MAX: usize = 10_000;

/// Records that a fault hit at least one request while a test was running.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(madsim, allow(unreachable_pub, reason = "only the sweep module exports it"))]
pub struct FaultHit {
    /// The fault that fired.
    pub fault: Fault,
    /// `None` if no test was running.
    pub test: Option<String>,
    /// False for the faults of a seed or a replay file.
    pub is_set_by_test: bool,
    /// The topic or group that [`Fault::which`] selected.
    pub resolved_name: Option<String>,
    /// The number of the first request that was hit. Unlike `nth`, it counts those that other faults made fail.
    #[serde(default)]
    pub position: u32,
}

#[cfg(not(madsim))]
impl FaultHit {
    /// The fault with the number of the request that it really hit. For display only: a replay needs `fault`.
    pub fn observed_fault(&self) -> Fault {
        self.fault.observed_at(self.position)
    }

    /// A sentence that ties the fault's pattern to the name that it matched.
    pub fn describe_name(&self) -> Option<String> {
        let name = crate::timeline::printable(self.resolved_name.as_ref()?);
        let kind = if self.fault.group.is_some() { "group" } else { "topic" };
        Some(format!("In this run, {kind} {} was {name}.", self.fault.subject()?))
    }
}

#[derive(Debug)]
pub(crate) struct FaultPlan {
    seed: Option<u64>,
    drawn_for: SortedSet<Trouble>,
    armed: Vec<ArmedFault>,
    /// Set by [`Self::end_all`]. Until these tests end, the faults of the setup and the seed do not apply.
    suspended_by: Option<Owners>,
    /// The running tests that are setting up a fixture for several tests. Meanwhile new faults get no owner.
    pub(crate) tests_in_shared_setup: SortedSet<String>,
    replay_path: Option<PathBuf>,
    /// See [`Setup::is_duplication_limited`].
    is_duplication_limited: bool,
    /// See [`Setup::survey_filter`].
    survey_filter: FaultFilter,
    pub(crate) filter: FaultFilter,
    pub(crate) usage: Usage,
    /// The configured and the seeded faults, in the order in which they fired. A replay needs only these, because
    /// a test sets its own faults again.
    pub(crate) fired: Vec<Fault>,
    pub(crate) hits: Vec<FaultHit>,
}

/// Which faults may hit and count a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Exposure {
    All,
    SetByTests,
    Exempt,
}

impl Exposure {
    fn includes(self, armed: &ArmedFault) -> bool {
        // This effect changes a topic for all clients, so it has fired as soon as any of them uses the topic.
        armed.fault.effect == FaultEffect::MorePartitions
            || self == Self::All
            || (self == Self::SetByTests && armed.origin.is_test())
    }
}

impl FaultPlan {
    pub(crate) fn new(setup: &Setup) -> Self {
        Self {
            seed: setup.seed,
            drawn_for: SortedSet::new(),
            armed: setup
                .effective_faults()
                .map(|fault| ArmedFault::new(fault.clone(), Origin::Setup))
                .collect(),
            suspended_by: None,
            tests_in_shared_setup: SortedSet::new(),
            // The test may have removed the faults that it read from the file.
            replay_path: if setup.has_faults() { setup.replay_path.0.clone() } else { None },
            is_duplication_limited: setup.is_duplication_limited,
            survey_filter: setup.survey_filter.clone(),
            filter: FaultFilter { spare: setup.spare.clone(), only: setup.only.clone() },
            usage: Usage::default(),
            fired: Vec::new(),
            hits: Vec::new(),
        }
    }

    /// Arms a fault that a test sets.
    pub(crate) fn add(&mut self, fault: Fault) {
        let owners = fault.test.as_deref().map_or_else(|| self.current_owners(), Owners::single);
        self.armed.push(ArmedFault::new(fault, Origin::Test(owners)));
    }

    pub(crate) fn current_owners(&self) -> Owners {
        if self.tests_in_shared_setup.is_empty() { Owners::innermost(&self.usage) } else { Owners::default() }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.seed.is_none() && self.armed.is_empty()
    }

    /// Fires the first fault that is due at this request and has an applicable effect.
    pub(crate) fn fire_due(
        &mut self,
        info: RequestInfo<'_>,
        is_applicable: impl Fn(FaultEffect) -> bool,
    ) -> Option<Injection> {
        self.observe(info);
        self.armed.retain(|armed| !armed.has_fired() || !armed.is_exhausted() || armed.is_in_progress());
        let exposure = self.exposure(info);
        let can_duplicate = !self.is_duplication_limited
            || info.facts.iter().any(|fact| matches!(fact, Fact::Wrote(write) if write.is_idempotent));
        let armed = self.armed.iter_mut().find(|armed| {
            let is_seeded_duplicate =
                armed.origin == Origin::Seed && armed.fault.effect == FaultEffect::Duplicate;
            exposure.includes(armed)
                && (can_duplicate || !is_seeded_duplicate)
                && is_applicable(armed.fault.effect)
                && armed.is_due(info, &self.usage)
        })?;
        let injection = armed.fire(info, &self.usage);
        let is_set_by_test = armed.origin.is_test();
        if injection.is_first && !is_set_by_test {
            self.fired.push(injection.fault.clone());
        }
        let running = self.usage.running_tests();
        for test in running.iter().cloned().map(Some).chain(running.is_empty().then_some(None)) {
            let hit = FaultHit {
                fault: injection.fault.clone(),
                test,
                is_set_by_test,
                resolved_name: armed.resolved_name(),
                position: armed.position,
            };
            if !self.hits.contains(&hit) {
                self.hits.push(hit);
            }
        }
        if injection.fault.effect.withholds_response() {
            for armed in &mut self.armed {
                if exposure.includes(armed) && armed.selects(info, &self.usage) {
                    armed.failed = armed.failed.saturating_add(1);
                }
            }
        }
        Some(injection)
    }

    /// Counts a request whose client receives a successful response.
    pub(crate) fn count_success(&mut self, info: RequestInfo<'_>, sender: SenderInfo) {
        self.observe(info);
        let exposure = self.exposure(info);
        self.filter.record_matches(info, &mut self.usage.matched);
        self.survey_filter.record_matches(info, &mut self.usage.matched);
        if exposure == Exposure::All && self.survey_filter.allows(info) {
            self.usage.count(info, sender);
        }
        for armed in &mut self.armed {
            if exposure.includes(armed) && armed.selects(info, &self.usage) {
                armed.succeeded = armed.succeeded.saturating_add(1);
            }
        }
    }

    pub(crate) fn begin_test(&mut self, test: &str) {
        self.usage.begin_test(test);
        // A call between marked tests belongs to the implicit test, which outlasts them all.
        let implicit_test = self.usage.implicit_test.as_deref();
        self.suspended_by
            .take_if(|owners| owners.is_empty() || implicit_test.is_some_and(|test| owners.release(test)));
    }

    /// Ends the faults that belong to `test`. Returns those that it set and that never fired.
    pub(crate) fn end_test(&mut self, test: &str) -> Vec<Fault> {
        self.usage.end_test(test);
        self.tests_in_shared_setup.remove(test);
        self.suspended_by.take_if(|owners| owners.release(test));
        let mut unfired = Vec::new();
        for armed in &mut self.armed {
            if let Origin::Test(owners) = &mut armed.origin
                && owners.release(test)
            {
                armed.origin = Origin::EndedTest;
                armed.end();
                if !armed.has_fired() {
                    unfired.push(armed.fault.clone());
                }
            } else {
                armed.release_hit_test(test);
            }
        }
        unfired
    }

    /// Ends every fault that has fired or that a test has set, and suspends the others for the current test.
    pub(crate) fn end_all(&mut self) {
        self.suspended_by = Some(self.current_owners());
        self.armed
            .iter()
            .filter(|armed| armed.has_fired() || armed.origin.is_test())
            .for_each(ArmedFault::end);
    }

    /// Whether a node is still restarting after its fault was ended.
    pub(crate) fn is_restarting_node(&self) -> bool {
        let mut kills = self.armed.iter().filter(|armed| armed.fault.effect == FaultEffect::KillNode);
        kills.any(|armed| armed.is_ended() && armed.is_in_progress())
    }

    /// Returns the faults of the included origins that have not fired.
    pub(crate) fn unfired(&self, is_included: impl Fn(&Origin) -> bool) -> Vec<Fault> {
        let unfired = self.armed.iter().filter(|armed| !armed.has_fired() && is_included(&armed.origin));
        unfired.map(|armed| armed.fault.clone()).collect()
    }

    /// Returns the faults of the cluster's replay file that have not fired.
    #[cfg(not(madsim))]
    pub(crate) fn unfired_of_replay(&self) -> Vec<Fault> {
        self.unfired(|origin| self.replay_path.is_some() && *origin == Origin::Setup)
    }

    /// Whether one of the `planned` faults has affected the code under test.
    ///
    /// If some faults name a test, one of them must fire, because the others still fire after that test is renamed.
    /// `more-partitions` also fires on the test's own writes, so it counts only if no other fault is planned and the
    /// code under test has sent a request.
    pub(crate) fn is_exercised(planned: &[Fault], fired: &[Fault], usage: &Usage) -> bool {
        if planned.iter().any(Fault::targets_a_test) {
            return fired.iter().any(Fault::targets_a_test);
        }
        let hits_request = |fault: &Fault| fault.effect != FaultEffect::MorePartitions;
        fired.iter().any(hits_request)
            || (!fired.is_empty() && !planned.iter().any(hits_request) && usage.has_requests())
    }

    /// Returns a failure message if the faults came from a replay file, and have not been exercised so far.
    pub(crate) fn replay_error(&self) -> Option<String> {
        let path = self.replay_path.as_ref()?.display();
        let unfired = self.unfired(|origin| !origin.is_test());
        if Self::is_exercised(&unfired, &self.fired, &self.usage) {
            return None;
        }
        let outcome = if self.fired.is_empty() {
            "fired, so the replay has tested nothing"
        } else if unfired.iter().any(Fault::targets_a_test) {
            "that names a test fired, so the replay has tested nothing"
        } else {
            "hit a request of the code under test; only more-partitions took effect"
        };
        let unfired: String = unfired.iter().map(|fault| format!("  {fault}\n")).collect();
        Some(format!(
            "no fault of {path} {outcome}\n{unfired}\
             Unless the test ended early, update the names in the file, or record a new one with `highwater test --seeds`."
        ))
    }

    fn exposure(&self, info: RequestInfo<'_>) -> Exposure {
        if info.role == ClientRole::FaultFree {
            Exposure::Exempt
        } else if self.suspended_by.is_none() && self.filter.allows(info) {
            Exposure::All
        } else {
            Exposure::SetByTests
        }
    }

    fn observe(&mut self, info: RequestInfo<'_>) {
        if info.role == ClientRole::FaultFree {
            return;
        }
        self.usage.observe(info);
        self.draw_for(info);
        for armed in &mut self.armed {
            armed.resolve_name(&self.usage);
        }
    }

    /// Generates the seed's faults for the request's topics or group, unless that was done before.
    fn draw_for(&mut self, info: RequestInfo<'_>) {
        let Some(seed) = self.seed else { return };
        if self.drawn_for.len() >= SUBJECTS_MAX {
            return;
        }
        let template =
            Trouble { group: info.group.map(pattern), ..Trouble::new(info.request, Effect::Refuse) };
        let for_topic = |partition: &PartitionName| Trouble {
            topic: Some(pattern(&partition.topic)),
            ..template.clone()
        };
        let templates = match info.request {
            Request::Produce | Request::Fetch => {
                info.facts.iter().filter_map(Fact::partition).map(for_topic).collect()
            }
            _ => vec![template],
        };
        for template in templates.into_iter().filter(|template| self.drawn_for.insert(template.clone())) {
            let drawn = draw(seed, &template).into_iter();
            self.armed.extend(drawn.map(|fault| ArmedFault::new(fault.into(), Origin::Seed)));
        }
    }
}

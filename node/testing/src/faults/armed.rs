//! The state of one fault in a running cluster.

use super::RequestInfo;
use super::fault::{Fault, FaultEffect};
use super::names::{matches, passes_filter};
use super::owners::Owners;
use super::usage::Usage;
use crate::nodes::ClientRole;
use crate::timeline::{Fact, PartitionName};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The source of a fault.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Setup,
    Seed,
    /// A test set the fault on the running cluster.
    Test(Owners),
    /// The test that set the fault has ended, and has been warned if the fault never fired.
    EndedTest,
}

impl Origin {
    pub(crate) const fn is_test(&self) -> bool {
        matches!(self, Self::Test(_) | Self::EndedTest)
    }
}

/// One application of a fault to a request. The effect counts as in progress until this is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Injection {
    pub(crate) fault: Fault,
    /// The partitions of the request that the fault selects.
    pub(crate) partitions: Vec<PartitionName>,
    /// False if the fault has also hit an earlier request.
    pub(crate) is_first: bool,
    /// The number of the first request that the fault hit.
    pub(crate) position: u32,
    end_signal: Arc<Semaphore>,
}

impl Injection {
    /// Sleeps for the fault's duration, or until the fault is ended early.
    pub(crate) async fn sleep(&self) {
        let _ = tokio::time::timeout(self.fault.duration(), self.end_signal.acquire()).await;
    }
}

#[derive(Debug)]
pub(super) struct ArmedFault {
    pub(super) fault: Fault,
    pub(super) origin: Origin,
    /// The number of selected requests that have succeeded, for `nth`.
    pub(super) succeeded: u32,
    /// The number of selected requests that faults have made fail, which `nth` skips.
    pub(super) failed: u32,
    /// See [`FaultHit::position`](super::plan::FaultHit::position). Zero until the first hit.
    pub(super) position: u32,
    hits: u32,
    /// The tests that were running at the latest hit.
    hit_tests: Owners,
    first_hit_at: Option<Instant>,
    name_search: NameSearch,
    /// Has no permits, and closes when the fault is ended. Each [`Injection`] shares it.
    end_signal: Arc<Semaphore>,
}

/// The progress of the search for the topic or group that [`Fault::which`] selects.
#[derive(Debug, Default)]
struct NameSearch {
    names_examined: usize,
    matches: u32,
    name: Option<String>,
}

impl ArmedFault {
    pub(super) fn new(fault: Fault, origin: Origin) -> Self {
        Self {
            fault,
            origin,
            succeeded: 0,
            failed: 0,
            position: 0,
            hits: 0,
            hit_tests: Owners::default(),
            first_hit_at: None,
            name_search: NameSearch::default(),
            end_signal: Arc::new(Semaphore::new(0)),
        }
    }

    pub(super) const fn has_fired(&self) -> bool {
        self.hits > 0
    }

    /// Ends a fired fault that is limited to `test`, or whose last hit was in `test`. A fault without a `test` keeps
    /// its remaining `times` for later tests, and one that test code has set lasts as long as its owners.
    pub(super) fn release_hit_test(&mut self, test: &str) {
        let should_end = if self.fault.test.is_some() {
            self.has_fired() && self.fault.may_hit_test(test)
        } else {
            !self.origin.is_test() && self.hit_tests.release(test) && self.hits >= self.fault.times
        };
        if should_end {
            self.end();
        }
    }

    pub(super) fn is_ended(&self) -> bool {
        self.end_signal.is_closed()
    }

    pub(super) fn is_in_progress(&self) -> bool {
        Arc::strong_count(&self.end_signal) > 1
    }

    /// Whether the fault can hit no further request.
    pub(super) fn is_exhausted(&self) -> bool {
        let has_time_left = self.first_hit_at.is_some_and(|at| at.elapsed() < self.fault.duration());
        self.is_ended() || (self.hits >= self.fault.times && !(self.fault.is_lasting() && has_time_left))
    }

    /// Disarms the fault, and ends any delay or node outage that it is causing.
    pub(super) fn end(&self) {
        self.end_signal.close();
    }

    pub(super) fn is_due(&self, info: RequestInfo<'_>, usage: &Usage) -> bool {
        !self.is_exhausted()
            && self.succeeded >= self.fault.nth - 1
            && (info.is_established || !self.fault.established)
            && self.selects(info, usage)
    }

    pub(super) fn fire(&mut self, info: RequestInfo<'_>, usage: &Usage) -> Injection {
        self.hit_tests = Owners::innermost(usage);
        let is_first = !self.has_fired();
        if is_first {
            self.position = self.succeeded.saturating_add(self.failed).saturating_add(1);
        }
        self.hits = self.hits.saturating_add(1);
        self.first_hit_at.get_or_insert_with(Instant::now);
        Injection {
            fault: self.fault.clone(),
            partitions: self.selected_partitions(info).cloned().collect(),
            is_first,
            position: self.position,
            end_signal: self.end_signal.clone(),
        }
    }

    /// The topic or group that [`Fault::which`] has selected.
    pub(super) fn resolved_name(&self) -> Option<String> {
        self.name_search.name.clone()
    }

    /// Continues the search for the name that `which` selects, among the names that are new since the last call.
    pub(super) fn resolve_name(&mut self, usage: &Usage) {
        let Fault { test, group, topic, which, .. } = &self.fault;
        let search = &mut self.name_search;
        if which.is_none() || search.name.is_some() || !passes_filter(test.as_ref(), usage.current_test()) {
            return;
        }
        let scope = if test.is_some() { usage.current_scope() } else { Some(&usage.run) };
        let Some((scope, glob)) = scope.zip(group.as_ref().or(topic.as_ref())) else { return };
        let names = if group.is_some() { &scope.groups.order } else { &scope.topics.order };
        for name in names.iter().skip(search.names_examined).filter(|name| matches(glob, name)) {
            search.matches += 1;
            if Some(search.matches) == *which {
                search.name = Some(name.clone());
            }
        }
        search.names_examined = names.len();
    }

    pub(super) fn selects(&self, info: RequestInfo<'_>, usage: &Usage) -> bool {
        let fault = &self.fault;
        if fault.request != info.request || !fault.may_hit_test(usage.current_test()) {
            return false;
        }
        let is_selected_group = match (&fault.group, fault.which) {
            (Some(_), Some(_)) => info.group.is_some() && self.name_search.name.as_deref() == info.group,
            (group, _) => passes_filter(group.as_ref(), info.group.unwrap_or_default()),
        };
        let has_partition_filter = fault.topic.is_some() || fault.partition.is_some();
        let is_effect_applicable = match fault.effect {
            FaultEffect::KillService | FaultEffect::KillServiceAfter => info.role == ClientRole::Service,
            FaultEffect::MorePartitions => {
                self.selected_partitions(info).any(|partition| usage.has_default_partitions(&partition.topic))
            }
            _ => true,
        };
        is_selected_group
            && is_effect_applicable
            && passes_filter(fault.client.as_ref(), info.client)
            && (!has_partition_filter || self.selected_partitions(info).next().is_some())
    }

    fn selected_partitions<'a>(&self, info: RequestInfo<'a>) -> impl Iterator<Item = &'a PartitionName> {
        let Fault { group, topic, which, partition, .. } = &self.fault;
        let is_topic_numbered = which.is_some() && group.is_none();
        info.facts.iter().filter_map(Fact::partition).filter(move |candidate| {
            let is_selected_topic = if is_topic_numbered {
                self.name_search.name.as_deref() == Some(&*candidate.topic)
            } else {
                passes_filter(topic.as_ref(), &candidate.topic)
            };
            is_selected_topic && partition.is_none_or(|index| index == candidate.index)
        })
    }
}

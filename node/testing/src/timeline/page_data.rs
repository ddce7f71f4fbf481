//! The JSON that `web/model.js` reads. Steps and records are arrays, which keeps the file small.

use super::details::{TestDetails, TestOutcome};
use super::traces::RECORD_EVENTS_MAX;
use super::{Details, Lane, RecordEvent, Timeline};
use crate::Request;
use highwater_core::sorted::SortedMap;
use serde::Serialize;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct LaneData<'a> {
    kind: &'static str,
    name: String,
    role: &'a str,
}

/// Time, lane, the node's lane, request, text, disruption, repetitions.
type StepRow<'a> = (u64, usize, Option<usize>, Option<Request>, &'a str, Option<&'a str>, u64);
/// Steps, each with a group.
type RecordEvents<'a> = Vec<(usize, Option<&'a str>)>;
/// Name, key, value, whether it is uncommitted, written, delivered, committed.
type RecordRow<'a> =
    (&'a str, Option<&'a str>, Option<&'a str>, bool, usize, RecordEvents<'a>, RecordEvents<'a>);

#[derive(Serialize)]
pub(super) struct ClusterData<'a> {
    failed_test: Option<&'a str>,
    lanes: Vec<LaneData<'a>>,
    steps: Vec<StepRow<'a>>,
    records: Vec<RecordRow<'a>>,
    faults: Vec<(usize, &'a str)>,
    tests: Vec<TestData<'a>>,
    events_max: usize,
}

impl<'a> ClusterData<'a> {
    pub(super) fn of(timeline: &'a Timeline, details: &'a Details) -> Self {
        let mut lanes = Vec::new();
        let mut indexes = SortedMap::new();
        let mut index_of = |lane: LaneData<'a>| {
            *indexes.entry(lane.clone()).or_insert_with(|| {
                lanes.push(lane);
                lanes.len() - 1
            })
        };
        let mut steps = Vec::new();
        for (index, step) in timeline.steps.iter().enumerate() {
            let client = details.client_of_step.get(index).and_then(|client| details.clients.get((*client)?));
            let lane = index_of(match client {
                Some(client) => LaneData { kind: "client", name: client.name.clone(), role: &client.role },
                None => LaneData::of(&step.lane),
            });
            let node = step.node.map(|node| index_of(LaneData::of(&Lane::Node(node))));
            steps.push((step.ms, lane, node, step.request, &*step.text, step.mishap.as_deref(), step.times));
        }
        let records = timeline.records.iter().map(|record| {
            let [key, value] = [record.key.as_deref(), record.value.as_deref()];
            (
                &*record.name,
                key,
                value,
                record.is_uncommitted,
                record.written.step,
                events(&record.delivered),
                events(&record.committed),
            )
        });
        Self {
            failed_test: timeline.failed_test.as_deref(),
            lanes,
            steps,
            records: records.collect(),
            faults: faults(timeline, details),
            tests: details.tests.iter().map(TestData::of).collect(),
            events_max: RECORD_EVENTS_MAX,
        }
    }
}

#[derive(Serialize)]
struct TestData<'a> {
    name: &'a str,
    outcome: TestOutcome,
    first: usize,
    end: usize,
    has_fault: bool,
    steps_left_out: u64,
}

impl<'a> TestData<'a> {
    fn of(test: &'a TestDetails) -> Self {
        let TestDetails { outcome, first, end, has_fault, steps_left_out, .. } = *test;
        Self { name: &test.name, outcome, first, end, has_fault, steps_left_out }
    }
}

impl LaneData<'_> {
    fn of(lane: &Lane) -> Self {
        let (kind, name, role) = match lane {
            Lane::Test => ("test", lane.to_string(), ""),
            Lane::Client(_) => ("client", lane.to_string(), ""),
            Lane::Group(id) => ("group", id.clone(), "group"),
            Lane::Node(_) => ("node", lane.to_string(), ""),
        };
        Self { kind, name, role }
    }
}

fn events(events: &[RecordEvent]) -> RecordEvents<'_> {
    events.iter().map(|event| (event.step, event.group.as_deref())).collect()
}

/// Without details, injected faults are indistinguishable from broker errors. Every disrupted step is then
/// displayed as a fault without a description.
fn faults<'a>(timeline: &'a Timeline, details: &'a Details) -> Vec<(usize, &'a str)> {
    if details.client_of_step.is_empty() {
        return timeline
            .steps
            .iter()
            .filter(|step| step.mishap.is_some())
            .map(|step| (step.number, ""))
            .collect();
    }
    details.faults.iter().map(|(step, sentence)| (*step, &**sentence)).collect()
}

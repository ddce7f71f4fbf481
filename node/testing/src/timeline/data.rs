//! A cluster's timeline as the page's script reads it (`web/model.js`). Steps and records are rows, which keeps the file small.

use super::details::TestDetails;
use super::ways::VISITS_MAX;
use super::{Details, Lane, Timeline, Visit};
use crate::Request;
use highwater_core::sorted::SortedMap;
use serde::Serialize;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct LaneData<'a> {
    kind: &'static str,
    name: String,
    role: &'a str,
}

/// Time, lane, the node's lane, request, text, mishap, times.
type StepRow<'a> = (u64, usize, Option<usize>, Option<Request>, &'a str, Option<&'a str>, u64);
/// Steps, each with a group.
type Visits<'a> = Vec<(usize, Option<&'a str>)>;
/// Name, key, value, whether it is uncommitted, written, delivered, committed.
type RecordRow<'a> = (&'a str, Option<&'a str>, Option<&'a str>, bool, usize, Visits<'a>, Visits<'a>);

#[derive(Serialize)]
pub(super) struct ClusterData<'a> {
    failed_test: Option<&'a str>,
    lanes: Vec<LaneData<'a>>,
    steps: Vec<StepRow<'a>>,
    records: Vec<RecordRow<'a>>,
    troubles: Vec<(usize, &'a str)>,
    /// The steps of the findings.
    cited: Vec<usize>,
    tests: &'a [TestDetails],
    visits_max: usize,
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
        let records = timeline.records.iter().map(|way| {
            let [key, value] = [way.key.as_deref(), way.value.as_deref()];
            (
                &*way.name,
                key,
                value,
                way.is_uncommitted,
                way.written.step,
                visits(&way.delivered),
                visits(&way.committed),
            )
        });
        Self {
            failed_test: timeline.failed_test.as_deref(),
            lanes,
            steps,
            records: records.collect(),
            troubles: troubles(timeline, details),
            cited: timeline.findings.iter().flat_map(|finding| finding.steps.iter().copied()).collect(),
            tests: &details.tests,
            visits_max: VISITS_MAX,
        }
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

fn visits(visits: &[Visit]) -> Visits<'_> {
    visits.iter().map(|visit| (visit.step, visit.group.as_deref())).collect()
}

/// Without details, nothing tells an injected trouble from the broker's own error. Then each mishap is shown as a trouble,
/// and has no sentence.
fn troubles<'a>(timeline: &'a Timeline, details: &'a Details) -> Vec<(usize, &'a str)> {
    if details.client_of_step.is_empty() {
        return timeline
            .steps
            .iter()
            .filter(|step| step.mishap.is_some())
            .map(|step| (step.number, ""))
            .collect();
    }
    details.troubles.iter().map(|(step, sentence)| (*step, &**sentence)).collect()
}

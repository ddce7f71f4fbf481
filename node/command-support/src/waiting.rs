//! Reports what a command is waiting for: within two seconds, and then at growing intervals.
//!
//! The client lists its blocked calls ([`Cluster::waits`](highwater_client::Cluster::waits)). To find the cause, this
//! module probes which brokers respond, and whether there is a controller.

use crate::output::note;
use highwater_client::{Awaited, BrokerAddress, ClientOptions, Connection, Dial, Wait};
use highwater_core::ids::BrokerId;
use highwater_core::sorted::{SortedMap, SortedSet};
pub use highwater_core::text::format_name_list;
use highwater_operations::client::Client;
use highwater_operations::error::error_text;
use highwater_protocol::ApiKey;
use highwater_protocol::messages::{DescribeClusterRequest, MetadataRequest, MetadataResponse};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// How often to check for blocked calls.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a call waits before the brokers are probed for the cause.
const PROBE_AFTER: Duration = Duration::from_millis(600);

/// How long a call waits before the first report.
const REPORT_AFTER: Duration = Duration::from_millis(1200);

/// How long a broker may take to respond to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The time of the second report. Each further report comes after twice the time.
const REPEAT_AFTER: Duration = Duration::from_secs(10);

/// How old metadata may be for a broker to count as one that knows a controller.
const AGE_MS_MAX: i64 = 2000;

/// Schedules the reports about one ongoing wait: the first comes soon, and the delay then doubles.
#[derive(Debug)]
pub struct ReportBackoff {
    next: Duration,
}

impl Default for ReportBackoff {
    fn default() -> Self {
        Self::new()
    }
}

impl ReportBackoff {
    /// For a wait that begins now.
    pub const fn new() -> Self {
        Self { next: REPORT_AFTER }
    }

    /// Whether a report is due after `waited`. If so, schedules the next one.
    pub fn is_due(&mut self, waited: Duration) -> bool {
        let is_due = waited >= self.next;
        if is_due {
            self.next = (waited * 2).max(REPEAT_AFTER);
        }
        is_due
    }
}

/// Reports the blocked calls of this client, for as long as the future is polled.
pub(crate) async fn report_waits(cluster: &Client) {
    loop {
        let started = until_waiting(cluster).await;
        let mut health = ClusterProbe::of(cluster).await;
        let (mut backoff, mut is_reported) = (ReportBackoff::new(), false);
        while waits_since(cluster).is_some() {
            if backoff.is_due(started.elapsed()) {
                if started.elapsed() >= REPEAT_AFTER {
                    health = ClusterProbe::of(cluster).await;
                }
                if let Some(reason) = reason(cluster, &health, started.elapsed()) {
                    note(reason);
                    is_reported = true;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        if is_reported && health.live.is_empty() {
            note("a broker answers again");
        } else if is_reported && ClusterProbe::of(cluster).await.problem().is_none() {
            note("all nodes answer again");
        }
    }
}

/// Waits until a call has been blocked long enough to justify a probe, and returns when its wait started.
async fn until_waiting(cluster: &Client) -> Instant {
    loop {
        match waits_since(cluster) {
            Some(since) => return since,
            None => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Returns the start of the longest current wait, if it has lasted at least `PROBE_AFTER`.
fn waits_since(cluster: &Client) -> Option<Instant> {
    let alone = cluster.unreached().map(|(time, _)| time);
    let longest = alone.into_iter().chain(cluster.waits().first().map(|wait| wait.time)).max()?;
    Instant::now().checked_sub(longest).filter(|_| longest >= PROBE_AFTER)
}

/// A snapshot of the cluster's health, as the brokers report it.
#[derive(Debug, Default)]
pub struct ClusterProbe {
    /// The brokers that responded.
    live: SortedSet<BrokerAddress>,
    /// Every broker that any of them knows.
    brokers: SortedMap<BrokerId, BrokerAddress>,
    has_controller: bool,
}

/// One broker's response to a probe.
struct ProbeResponse {
    has_controller: bool,
    brokers: Vec<(BrokerId, BrokerAddress)>,
}

impl ClusterProbe {
    /// Probes all known brokers concurrently, and then the further brokers that they list.
    pub async fn of(cluster: &Client) -> Self {
        let mut health = Self { brokers: cluster.brokers().into_iter().collect(), ..Self::default() };
        let named = cluster.bootstrap().iter().cloned();
        let probed: SortedSet<BrokerAddress> = health.brokers.values().cloned().chain(named).collect();
        health.probe(cluster, probed.clone()).await;
        let reported: SortedSet<_> =
            health.brokers.values().filter(|at| !probed.contains(at)).cloned().collect();
        health.probe(cluster, reported).await;
        health
    }

    async fn probe(&mut self, cluster: &Client, addresses: SortedSet<BrokerAddress>) {
        // A login doubles the round trips.
        let probe_timeout =
            if cluster.dialer().login().is_some() { 2 * PROBE_TIMEOUT } else { PROBE_TIMEOUT };
        let mut probed = JoinSet::new();
        for at in addresses {
            let cluster = cluster.clone();
            probed.spawn(async move {
                let reply = timeout(probe_timeout, probe(&cluster, &at)).await.ok().flatten();
                (at, reply)
            });
        }
        while let Some(done) = probed.join_next().await {
            let Ok((at, Some(reply))) = done else { continue };
            self.live.insert(at);
            self.has_controller |= reply.has_controller;
            self.brokers.extend(reply.brokers);
        }
    }

    /// The brokers that do not answer.
    pub(crate) fn silent(&self) -> Vec<BrokerId> {
        self.brokers.iter().filter(|(_, at)| !self.live.contains(at)).map(|(id, _)| *id).collect()
    }

    /// Describes the cluster's problem, if it has one.
    pub fn problem(&self) -> Option<String> {
        let (silent, all) = (self.silent(), self.brokers.len());
        let ids = silent.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let silence = match silent.len() {
            0 => None,
            1 => Some(format!("1 of {all} nodes does not answer ({ids})")),
            many => Some(format!("{many} of {all} nodes do not answer ({ids})")),
        };
        match (self.has_controller, silence) {
            (false, None) => Some("no controller: the nodes that vote have elected none yet".to_owned()),
            (false, Some(silence)) => Some(format!("no controller: {silence}")),
            (true, silence) => silence,
        }
    }

    fn name(&self, at: &BrokerAddress) -> String {
        let known = self.brokers.iter().find(|(_, its)| *its == at);
        known.map_or_else(|| format!("the broker at {at}"), |(id, _)| format!("node {id}"))
    }
}

/// Probes one broker. A new connection shows that the process responds, and not only its machine.
async fn probe(cluster: &Client, at: &BrokerAddress) -> Option<ProbeResponse> {
    let options = ClientOptions { client_id: "highwater-cli".into(), ..ClientOptions::default() };
    let connection = Connection::connect(cluster.dialer(), &at.host, at.port, options).await.ok()?;
    let metadata = MetadataRequest { topics: Some(Vec::new()), include_age: true, ..Default::default() };
    let age_ms = connection.send(&metadata).await.ok()?.age_ms;
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    // If the cluster does not support DescribeCluster, assume that it has a controller.
    let Ok(cluster) = connection.send(&request).await else {
        return Some(ProbeResponse { has_controller: true, brokers: Vec::new() });
    };
    let address = |host: String, port| Some(BrokerAddress { host, port: u16::try_from(port).ok()? });
    let brokers = cluster.brokers.into_iter();
    Some(ProbeResponse {
        has_controller: cluster.controller_id >= 0 && age_ms < AGE_MS_MAX,
        brokers: brokers.filter_map(|b| Some((BrokerId(b.broker_id), address(b.host, b.port)?))).collect(),
    })
}

/// Describes the current wait and its cause. Returns `None` if such a wait is normal.
fn reason(cluster: &Client, health: &ClusterProbe, waited: Duration) -> Option<String> {
    if health.live.is_empty() {
        let cause =
            cluster.unreached().map_or_else(String::new, |(_, cause)| format!(" ({})", error_text(&cause)));
        // Without a cluster id, no broker has ever responded.
        let more = if cluster.cluster_id().is_some() { " any more" } else { "" };
        return Some(format!("no broker answers{more}{cause}; trying again"));
    }
    let waits = cluster.waits();
    match (awaited(&waits, health), health.problem()) {
        (None, None) => None,
        // A member joins when the others have joined again. That may take some seconds.
        (_, None) if waited < REPEAT_AFTER && waits.iter().all(is_join) => None,
        (Some(what), Some(problem)) => Some(format!("waiting: {what}; {problem}")),
        (Some(only), None) | (None, Some(only)) => Some(format!("waiting: {only}")),
    }
}

/// Whether the call waits for the other members of a group.
const fn is_join(wait: &Wait) -> bool {
    matches!(wait.what, Awaited::Answer(_, ApiKey::JoinGroup | ApiKey::SyncGroup))
}

/// Describes the most informative wait: a missing leader or coordinator, or else a slow response.
fn awaited(waits: &[Wait], health: &ClusterProbe) -> Option<String> {
    let leaderless: Vec<String> = waits
        .iter()
        .filter_map(|wait| match &wait.what {
            Awaited::Leader(topic, partition) => Some(format!("{topic}-{partition}")),
            _ => None,
        })
        .collect();
    match leaderless.len() {
        0 => {}
        1 => return Some(format!("partition {} has no leader", leaderless[0])),
        many => return Some(format!("{many} partitions have no leader: {}", format_name_list(&leaderless))),
    }
    let coordinator = waits.iter().find_map(|wait| match &wait.what {
        Awaited::TransactionCoordinator(id) => Some(format!("transaction {id} has no coordinator")),
        Awaited::Coordinator(group) => Some(format!("group {group} has no coordinator")),
        _ => None,
    });
    let slow = || {
        waits.iter().find_map(|wait| match &wait.what {
            _ if is_join(wait) => Some("the other members of the group have not joined yet".to_owned()),
            Awaited::Answer(at, key) if health.live.contains(at) => {
                Some(format!("{} has not answered {} yet", health.name(at), key.name()))
            }
            _ => None,
        })
    };
    coordinator.or_else(slow)
}

/// Returns the age of a broker's metadata, if it is old enough to be out of date.
pub fn stale(response: &MetadataResponse) -> Option<Duration> {
    let age = u64::try_from(response.age_ms).ok().map(Duration::from_millis)?;
    (response.age_ms > AGE_MS_MAX).then_some(age)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> BrokerAddress {
        BrokerAddress { host: "h".to_owned(), port }
    }

    fn health(live: &[u16], has_controller: bool) -> ClusterProbe {
        ClusterProbe {
            live: live.iter().map(|port| at(*port)).collect(),
            brokers: (1..=3).map(|id| (BrokerId(id), at(u16::try_from(id).unwrap()))).collect(),
            has_controller,
        }
    }

    #[test]
    fn diagnosis_names_unresponsive_brokers() {
        let reported = |live: &[u16], has_controller| health(live, has_controller).problem();
        assert_eq!(reported(&[1, 2, 3], true), None);
        assert_eq!(reported(&[1, 3], true).as_deref(), Some("1 of 3 nodes does not answer (2)"));
        assert_eq!(
            reported(&[3], false).as_deref(),
            Some("no controller: 2 of 3 nodes do not answer (1, 2)")
        );
        assert!(reported(&[1, 2, 3], false).is_some_and(|reported| reported.contains("elected none")));
    }

    #[test]
    fn what_is_missing_comes_before_who_is_slow() {
        use highwater_client::ClientError;
        use highwater_core::ids::PartitionIndex;
        let wait = |what| Wait { what, time: Duration::ZERO, why: ClientError::TimedOut };
        let slow = wait(Awaited::Answer(at(1), ApiKey::CreateTopics));
        let health = health(&[1], true);
        let reported = awaited(std::slice::from_ref(&slow), &health);
        assert_eq!(reported.as_deref(), Some("node 1 has not answered CreateTopics yet"));
        let lost = |index| wait(Awaited::Leader("riders".to_owned(), PartitionIndex(index)));
        let reported = awaited(&[slow.clone(), lost(4)], &health);
        assert_eq!(reported.as_deref(), Some("partition riders-4 has no leader"));
        let many: Vec<_> = (0..12).map(lost).chain([slow]).collect();
        let reported = awaited(&many, &health).unwrap();
        assert!(reported.starts_with("12 partitions have no leader: riders-0, "), "{reported}");
        assert!(reported.ends_with("riders-9 and 2 more"), "{reported}");
    }

    #[test]
    fn reports_back_off_exponentially() {
        let mut backoff = ReportBackoff::new();
        let reported =
            (0..200).filter(|second| backoff.is_due(Duration::from_secs(*second))).collect::<Vec<_>>();
        assert_eq!(reported, [2, 10, 20, 40, 80, 160]);
    }
}

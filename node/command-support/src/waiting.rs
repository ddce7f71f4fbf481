//! Tells whoever waits for a command what it waits for: within two seconds, then ever more rarely.
//!
//! The client knows what its calls lack ([`Cluster::waits`](highwater_client::Cluster::waits)). Why they lack it, the brokers are
//! asked: which of them answer, and whether there is a controller.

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

/// How often to look whether something is waited for.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// After which time the brokers are asked for the reason.
const ASK_AFTER: Duration = Duration::from_millis(600);

/// After which time it is told of.
const TELL_AFTER: Duration = Duration::from_millis(1200);

/// How long a broker may take for a few words about the cluster.
const WORD_MAX: Duration = Duration::from_millis(500);

/// After which time it is told of again, then after twice that time, and so on.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// How old metadata may be for a broker to count as one that knows a controller.
const AGE_MS_MAX: i64 = 2000;

/// When to speak of one thing that goes on: soon, then after twice the time each time.
#[derive(Debug)]
pub struct Rarely {
    next: Duration,
}

impl Default for Rarely {
    fn default() -> Self {
        Self::new()
    }
}

impl Rarely {
    /// For a wait that begins now.
    pub const fn new() -> Self {
        Self { next: TELL_AFTER }
    }

    /// Whether to speak of it now, after so long a time.
    pub fn is_due(&mut self, waited: Duration) -> bool {
        let is_due = waited >= self.next;
        if is_due {
            self.next = (waited * 2).max(AGAIN_AFTER);
        }
        is_due
    }
}

/// Speaks of everything that the calls of this client wait for, for as long as it is polled.
pub(crate) async fn tell_waits(cluster: &Client) {
    loop {
        let begun = until_waiting(cluster).await;
        let mut outlook = Outlook::of(cluster).await;
        let (mut rarely, mut is_told) = (Rarely::new(), false);
        while waits_since(cluster).is_some() {
            if rarely.is_due(begun.elapsed()) {
                if begun.elapsed() >= AGAIN_AFTER {
                    outlook = Outlook::of(cluster).await;
                }
                if let Some(reason) = reason(cluster, &outlook, begun.elapsed()) {
                    note(reason);
                    is_told = true;
                }
            }
            sleep(LOOK_INTERVAL).await;
        }
        if is_told && outlook.live.is_empty() {
            note("a broker answers again");
        } else if is_told && Outlook::of(cluster).await.trouble().is_none() {
            note("all nodes answer again");
        }
    }
}

/// Returns once something is waited for so long that the reason is worth a question, and says since when.
async fn until_waiting(cluster: &Client) -> Instant {
    loop {
        match waits_since(cluster) {
            Some(since) => return since,
            None => sleep(LOOK_INTERVAL).await,
        }
    }
}

/// Since when something is waited for; not for a moment only.
fn waits_since(cluster: &Client) -> Option<Instant> {
    let alone = cluster.unreached().map(|(time, _)| time);
    let longest = alone.into_iter().chain(cluster.waits().first().map(|wait| wait.time)).max()?;
    Instant::now().checked_sub(longest).filter(|_| longest >= ASK_AFTER)
}

/// What the brokers say of the cluster, in a moment.
#[derive(Debug, Default)]
pub struct Outlook {
    /// Those that answer.
    live: SortedSet<BrokerAddress>,
    /// Every broker that any of them knows.
    brokers: SortedMap<BrokerId, BrokerAddress>,
    has_controller: bool,
}

/// What one broker says.
struct Word {
    has_controller: bool,
    brokers: Vec<(BrokerId, BrokerAddress)>,
}

impl Outlook {
    /// Asks all of them at once, and then those of whom they tell.
    pub async fn of(cluster: &Client) -> Self {
        let mut outlook = Self { brokers: cluster.brokers().into_iter().collect(), ..Self::default() };
        let named = cluster.bootstrap().iter().cloned();
        let asked: SortedSet<BrokerAddress> = outlook.brokers.values().cloned().chain(named).collect();
        outlook.ask(cluster, asked.clone()).await;
        let told: SortedSet<_> = outlook.brokers.values().filter(|at| !asked.contains(at)).cloned().collect();
        outlook.ask(cluster, told).await;
        outlook
    }

    async fn ask(&mut self, cluster: &Client, addresses: SortedSet<BrokerAddress>) {
        // A login doubles the round trips.
        let patience = if cluster.dialer().login().is_some() { 2 * WORD_MAX } else { WORD_MAX };
        let mut asked = JoinSet::new();
        for at in addresses {
            let cluster = cluster.clone();
            asked.spawn(async move {
                let word = timeout(patience, ask(&cluster, &at)).await.ok().flatten();
                (at, word)
            });
        }
        while let Some(done) = asked.join_next().await {
            let Ok((at, Some(word))) = done else { continue };
            self.live.insert(at);
            self.has_controller |= word.has_controller;
            self.brokers.extend(word.brokers);
        }
    }

    /// The brokers that do not answer.
    pub(crate) fn silent(&self) -> Vec<BrokerId> {
        self.brokers.iter().filter(|(_, at)| !self.live.contains(at)).map(|(id, _)| *id).collect()
    }

    /// What is wrong with the cluster, if anything is.
    pub fn trouble(&self) -> Option<String> {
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

/// A connection of its own shows that a process answers, not only its machine.
async fn ask(cluster: &Client, at: &BrokerAddress) -> Option<Word> {
    let options = ClientOptions { client_id: "highwater-cli".into(), ..ClientOptions::default() };
    let connection = Connection::connect(cluster.dialer(), &at.host, at.port, options).await.ok()?;
    let metadata = MetadataRequest { topics: Some(Vec::new()), include_age: true, ..Default::default() };
    let age_ms = connection.send(&metadata).await.ok()?.age_ms;
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    // A cluster that does not know the question does not know of this trouble either.
    let Ok(cluster) = connection.send(&request).await else {
        return Some(Word { has_controller: true, brokers: Vec::new() });
    };
    let address = |host: String, port| Some(BrokerAddress { host, port: u16::try_from(port).ok()? });
    let brokers = cluster.brokers.into_iter();
    Some(Word {
        has_controller: cluster.controller_id >= 0 && age_ms < AGE_MS_MAX,
        brokers: brokers.filter_map(|b| Some((BrokerId(b.broker_id), address(b.host, b.port)?))).collect(),
    })
}

/// What is waited for, and why it is not there; nothing if such a wait is usual.
fn reason(cluster: &Client, outlook: &Outlook, waited: Duration) -> Option<String> {
    if outlook.live.is_empty() {
        let why = cluster.unreached().map_or_else(String::new, |(_, why)| format!(" ({})", error_text(&why)));
        // At the first attempt there was none before.
        let more = if cluster.cluster_id().is_some() { " any more" } else { "" };
        return Some(format!("no broker answers{more}{why}; trying again"));
    }
    let waits = cluster.waits();
    match (awaited(&waits, outlook), outlook.trouble()) {
        (None, None) => None,
        // A member joins when the others have joined again. That may take some seconds.
        (_, None) if waited < AGAIN_AFTER && waits.iter().all(is_join) => None,
        (Some(what), Some(trouble)) => Some(format!("waiting: {what}; {trouble}")),
        (Some(only), None) | (None, Some(only)) => Some(format!("waiting: {only}")),
    }
}

/// Whether it is the other members of a group that are waited for.
const fn is_join(wait: &Wait) -> bool {
    matches!(wait.what, Awaited::Answer(_, ApiKey::JoinGroup | ApiKey::SyncGroup))
}

/// The thing that tells most: what is missing in the cluster, then who is slow.
fn awaited(waits: &[Wait], outlook: &Outlook) -> Option<String> {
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
            Awaited::Answer(at, key) if outlook.live.contains(at) => {
                Some(format!("{} has not answered {} yet", outlook.name(at), key.name()))
            }
            _ => None,
        })
    };
    coordinator.or_else(slow)
}

/// The age of what a broker tells of others, if that is such that things may have changed since.
pub fn stale(answer: &MetadataResponse) -> Option<Duration> {
    let age = u64::try_from(answer.age_ms).ok().map(Duration::from_millis)?;
    Some(age).filter(|_| answer.age_ms > AGE_MS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> BrokerAddress {
        BrokerAddress { host: "h".to_owned(), port }
    }

    fn outlook(live: &[u16], has_controller: bool) -> Outlook {
        Outlook {
            live: live.iter().map(|port| at(*port)).collect(),
            brokers: (1..=3).map(|id| (BrokerId(id), at(u16::try_from(id).unwrap()))).collect(),
            has_controller,
        }
    }

    #[test]
    fn the_trouble_names_who_is_silent() {
        let told = |live: &[u16], has_controller| outlook(live, has_controller).trouble();
        assert_eq!(told(&[1, 2, 3], true), None);
        assert_eq!(told(&[1, 3], true).as_deref(), Some("1 of 3 nodes does not answer (2)"));
        assert_eq!(told(&[3], false).as_deref(), Some("no controller: 2 of 3 nodes do not answer (1, 2)"));
        assert!(told(&[1, 2, 3], false).is_some_and(|told| told.contains("elected none")));
    }

    #[test]
    fn what_is_missing_comes_before_who_is_slow() {
        use highwater_client::ClientError;
        use highwater_core::ids::PartitionIndex;
        let wait = |what| Wait { what, time: Duration::ZERO, why: ClientError::TimedOut };
        let slow = wait(Awaited::Answer(at(1), ApiKey::CreateTopics));
        let outlook = outlook(&[1], true);
        let told = awaited(std::slice::from_ref(&slow), &outlook);
        assert_eq!(told.as_deref(), Some("node 1 has not answered CreateTopics yet"));
        let lost = |index| wait(Awaited::Leader("riders".to_owned(), PartitionIndex(index)));
        let told = awaited(&[slow.clone(), lost(4)], &outlook);
        assert_eq!(told.as_deref(), Some("partition riders-4 has no leader"));
        let many: Vec<_> = (0..12).map(lost).chain([slow]).collect();
        let told = awaited(&many, &outlook).unwrap();
        assert!(told.starts_with("12 partitions have no leader: riders-0, "), "{told}");
        assert!(told.ends_with("riders-9 and 2 more"), "{told}");
    }

    #[test]
    fn what_goes_on_is_told_of_ever_more_rarely() {
        let mut rarely = Rarely::new();
        let told = (0..200).filter(|second| rarely.is_due(Duration::from_secs(*second))).collect::<Vec<_>>();
        assert_eq!(told, [2, 10, 20, 40, 80, 160]);
    }
}

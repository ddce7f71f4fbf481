//! `highwater cluster quorum`

use super::state::{self, Partition};
use clap::Args;
use highwater_client::ClientError;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{align_right, table, text};
use highwater_core::metadata::METADATA_TOPIC;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::quorum::QuorumDescription;
use highwater_protocol::messages::{DescribeQuorumResponsePartitionData, DescribeQuorumResponseReplicaState};
use highwater_protocol::{ErrorCode, Uuid};
use serde::Serialize;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// Flags of `highwater cluster quorum`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater cluster quorum
  highwater cluster quorum --json | jq '.members[] | select(.lag > 1000)'")]
pub(in crate::cli) struct QuorumArgs {
    #[command(flatten)]
    connect: ConnectArgs,
}

/// A node's role in the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Role {
    /// The active controller.
    Leader,
    /// A follower that votes.
    Voter,
    /// A node that replicates the metadata log without a vote.
    Observer,
}

impl Role {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Voter => "voter",
            Self::Observer => "observer",
        }
    }
}

/// The quorum as its leader sees it.
#[derive(Debug, Serialize)]
pub(super) struct Quorum {
    /// `null` while the quorum has no leader.
    pub(super) leader: Option<i32>,
    epoch: i32,
    high_watermark: i64,
    pub(super) members: Vec<Member>,
    /// The members' peer listeners, as far as the leader knows them.
    #[serde(skip)]
    pub(super) addresses: Vec<(i32, Vec<highwater_protocol::messages::Listener>)>,
}

/// A node that has the metadata log.
#[derive(Debug, Serialize)]
pub(super) struct Member {
    pub(super) id: i32,
    #[serde(serialize_with = "as_text")]
    pub(super) directory_id: Uuid,
    pub(super) role: Role,
    log_end_offset: i64,
    lag: i64,
    /// When the member was last caught up with the leader, in milliseconds since the Unix epoch; `null` if unknown.
    caught_up_ms: Option<i64>,
    /// The time since the member's last fetch; `null` if it has never fetched, or the leader does not report the time.
    silent_ms: Option<i64>,
    #[serde(skip)]
    health: Health,
}

/// A member's replication state, according to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Healthy,
    /// The member fetches, but has not been caught up for some time.
    Behind,
    /// The member does not fetch.
    Silent,
}

const DESCRIBE_FAILED: &str = "the quorum cannot be described";

/// How long a controller may take to describe the quorum.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// A node counts as dead after this time without a fetch. Every node fetches from the leader several times a second.
const SILENT_MS_MAX: i64 = 2000;

/// How long a voter may lag before it counts as behind. A voter that has just started has much to read.
const BEHIND_MS_MAX: i64 = 10_000;

fn as_text<S: serde::Serializer>(id: &Uuid, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(id)
}

impl Member {
    /// Whether the member has fetched from the leader within `time`.
    pub(super) fn has_fetched_within(&self, time: Duration) -> bool {
        self.silent_ms.is_some_and(|ms| u128::from(ms.unsigned_abs()) < time.as_millis())
    }
}

impl Quorum {
    /// Returns a node's role. A node with a new disk is listed twice, and has the role of the disk that fetched last.
    pub(super) fn role(&self, id: i32) -> Option<Role> {
        let disks = self.members.iter().filter(|member| member.id == id);
        disks.min_by_key(|member| member.silent_ms.unwrap_or(i64::MAX)).map(|member| member.role)
    }

    /// Returns the unavailable voters other than `node`, if the available ones would be no majority after its removal.
    pub(super) fn voters_blocking_removal(&self, node: i32) -> Vec<i32> {
        let others =
            || self.members.iter().filter(|member| member.role != Role::Observer && member.id != node);
        let is_absent =
            |voter: &&Member| voter.health == Health::Silent || self.role(voter.id) != Some(voter.role);
        let absent: Vec<i32> = others().filter(is_absent).map(|voter| voter.id).collect();
        let has_majority = 2 * absent.len() < others().count();
        if has_majority { Vec::new() } else { absent }
    }

    /// A sentence for each voter that the quorum cannot count on now.
    pub(super) fn missing_votes(&self) -> Vec<String> {
        let has_spare_node =
            self.members.iter().any(|it| it.role == Role::Observer && it.health != Health::Silent);
        let preparation = if has_spare_node { "" } else { "add a node and " };
        let missing = |voter: &Member| {
            let id = voter.id;
            if self.role(id) == Some(Role::Observer) {
                return Some(format!(
                    "node {id} has a new disk and no vote yet. It gets the vote when it has caught up; stop no other voter until then"
                ));
            }
            (voter.health == Health::Silent).then(|| {
                format!("voter {id} is silent. Start it, or if it will not return, {preparation}run `highwater cluster decommission {id}`. `highwater cluster remove-voter {id}` removes only its vote")
            })
        };
        self.members.iter().filter(|member| member.role != Role::Observer).filter_map(missing).collect()
    }

    /// Whether a member has stopped fetching. An unlisted node is not silent, because it may be of a kind that does not
    /// follow the quorum.
    pub(super) fn is_silent(&self, id: i32) -> bool {
        // A node with a new disk is listed twice.
        let mut disks = self.members.iter().filter(|member| member.id == id).peekable();
        disks.peek().is_some() && disks.all(|member| member.health == Health::Silent)
    }

    /// Whether node `id` has recently fetched the metadata.
    pub(super) fn is_followed_by(&self, id: i32) -> bool {
        self.role(id).is_some() && !self.is_silent(id)
    }

    /// Whether every node that does not count as silent has fetched from the leader within `time`.
    fn are_nodes_confirmed_within(&self, time: Duration) -> bool {
        let is_unconfirmed = |member: &Member| {
            member.health != Health::Silent && member.silent_ms.is_some() && !member.has_fetched_within(time)
        };
        !self.members.iter().filter(|member| member.role != Role::Leader).any(is_unconfirmed)
    }

    /// Returns the active observer entry of a node. The leader may still list the node's former disks.
    pub(super) fn observer(&self, id: i32) -> Option<&Member> {
        let disks = self.members.iter().filter(|member| member.id == id && member.role == Role::Observer);
        disks.filter(|member| member.health != Health::Silent).min_by_key(|member| member.silent_ms)
    }

    /// The metadata log, as a partition whose replicas are the voters.
    pub(super) fn as_partition(&self) -> Partition {
        let voters = || self.members.iter().filter(|member| member.role != Role::Observer);
        // Check the role too, because a disk that was just lost still appears healthy.
        let is_in_sync =
            |voter: &&Member| voter.health == Health::Healthy && self.role(voter.id) == Some(voter.role);
        Partition {
            topic: METADATA_TOPIC.to_owned(),
            index: 0,
            leader: self.leader,
            replicas: voters().map(|member| member.id).collect(),
            isr: voters().filter(is_in_sync).map(|member| member.id).collect(),
        }
    }
}

/// Fetches the state of the metadata quorum.
pub(super) async fn describe(client: &Client) -> Result<Quorum, CliError> {
    query(client).await.map_err(|error| CliError::call(DESCRIBE_FAILED, &error))
}

/// Like [`describe`], but returns the client's error.
pub(super) async fn query(client: &Client) -> Result<Quorum, ClientError> {
    let QuorumDescription { partition, addresses } = highwater_operations::quorum::describe(client).await?;
    Ok(quorum(&partition, addresses))
}

/// Like [`query`], with a short timeout. Without a controller, a broker of an earlier release holds the request for
/// half a minute.
pub(super) async fn query_with_timeout(client: &Client) -> Result<Quorum, ClientError> {
    timeout(RESPONSE_TIMEOUT, query(client)).await.unwrap_or(Err(ClientError::TimedOut))
}

/// Waits until a node that failed before this call can no longer pass for a running one: either every node has
/// fetched from the controller since the call, or a failed node has been absent long enough to count as silent.
pub(super) async fn await_liveness(client: &Client) {
    const POLL_INTERVAL: Duration = Duration::from_millis(100);
    let started_at = Instant::now();
    let confirmation = async {
        loop {
            let waited = started_at.elapsed();
            match query(client).await {
                Ok(quorum) if quorum.are_nodes_confirmed_within(waited) => return,
                // This client never learns which nodes are silent, so waiting would change nothing.
                Err(
                    ClientError::UnsupportedApi(_)
                    | ClientError::Kafka(ErrorCode::ClusterAuthorizationFailed, _),
                ) => return,
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    };
    let silence_limit = Duration::from_millis(SILENT_MS_MAX.unsigned_abs());
    let _ = timeout(silence_limit + POLL_INTERVAL, confirmation).await;
}

fn quorum(
    partition: &DescribeQuorumResponsePartitionData,
    addresses: Vec<(i32, Vec<highwater_protocol::messages::Listener>)>,
) -> Quorum {
    let voters = partition.current_voters.iter().map(|state| (state, Role::Voter));
    let observers = partition.observers.iter().map(|state| (state, Role::Observer));
    let leader = partition.current_voters.iter().find(|state| state.replica_id == partition.leader_id);
    let end = leader.map_or(partition.high_watermark, |state| state.log_end_offset);
    // All timestamps come from the leader's clock, and the leader's own fetch time is always the current time.
    let now = leader.map(|leader| leader.last_fetch_timestamp).filter(|ms| *ms >= 0);
    let since = |at: i64| now.filter(|_| at >= 0).map(|now| (now - at).max(0));
    // A member that has never fetched has been silent at least since this leader's election.
    let health = |fetched: Option<i64>, caught_up: Option<i64>| match (now, fetched, caught_up) {
        (None, ..) => Health::Healthy,
        (_, Some(..=SILENT_MS_MAX), Some(..=BEHIND_MS_MAX)) => Health::Healthy,
        (_, Some(..=SILENT_MS_MAX), _) => Health::Behind,
        _ => Health::Silent,
    };
    let member = |(state, role): (&DescribeQuorumResponseReplicaState, Role)| Member {
        id: state.replica_id,
        directory_id: state.replica_directory_id,
        role: if state.replica_id == partition.leader_id && role == Role::Voter {
            Role::Leader
        } else {
            role
        },
        log_end_offset: state.log_end_offset,
        lag: (end - state.log_end_offset).max(0),
        caught_up_ms: Some(state.last_caught_up_timestamp).filter(|ms| *ms >= 0),
        silent_ms: since(state.last_fetch_timestamp),
        health: health(since(state.last_fetch_timestamp), since(state.last_caught_up_timestamp)),
    };
    Quorum {
        leader: Some(partition.leader_id).filter(|id| *id >= 0),
        epoch: partition.leader_epoch,
        high_watermark: partition.high_watermark,
        members: voters.chain(observers).map(member).collect(),
        addresses,
    }
}

/// Shows the quorum.
pub(super) fn run(args: &QuorumArgs, output: Output) -> Result<(), CliError> {
    let quorum = args.connect.run(|client| async move {
        match query_with_timeout(&client).await {
            Err(ClientError::TimedOut) => {
                Err(state::unknown(&client, "how the quorum is", "no controller answers").await)
            }
            result => result.map_err(|error| CliError::call(DESCRIBE_FAILED, &error)),
        }
    })?;
    output.print(&quorum, human)
}

fn human(quorum: &Quorum) -> String {
    let mut table = table(["NODE", "ROLE", "LOG END", "LAG", "HEARD", "DIRECTORY"]);
    align_right(&mut table, &[0, 2, 3]);
    for member in &quorum.members {
        table.add_row([
            member.id.to_string(),
            member.role.name().to_owned(),
            member.log_end_offset.to_string(),
            member.lag.to_string(),
            match (member.health, member.silent_ms) {
                (Health::Silent, Some(ms)) => format!("{} s ago", ms / 1000),
                (Health::Silent, None) => "never".to_owned(),
                (_, Some(_)) => "now".to_owned(),
                (_, None) => "unknown".to_owned(),
            },
            member.directory_id.to_string(),
        ]);
    }
    let leader = quorum.leader.map_or_else(|| "no leader".to_owned(), |id| format!("leader: node {id}"));
    format!("{leader}, epoch {}, committed up to {}\n{}", quorum.epoch, quorum.high_watermark, text(&table))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_compared_with_the_leader() {
        // `fetched` and `caught_up` are the times at which the member last fetched and was last caught up.
        let state = |replica_id, log_end_offset, fetched, caught_up| DescribeQuorumResponseReplicaState {
            replica_id,
            log_end_offset,
            last_fetch_timestamp: fetched,
            last_caught_up_timestamp: caught_up,
            ..Default::default()
        };
        let partition = DescribeQuorumResponsePartitionData {
            leader_id: 2,
            leader_epoch: 7,
            high_watermark: 90,
            current_voters: vec![state(1, 80, 60_000, 60_000), state(2, 100, 90_000, 90_000)],
            observers: vec![state(3, 100, 89_700, 89_700)],
            ..Default::default()
        };
        let described = quorum(&partition, Vec::new());
        let lags: Vec<_> = described.members.iter().map(|m| (m.id, m.role, m.lag)).collect();
        assert_eq!(lags, [(1, Role::Voter, 20), (2, Role::Leader, 0), (3, Role::Observer, 0)]);
        assert_eq!(described.role(4), None);
        assert!(human(&described).starts_with("leader: node 2, epoch 7, committed up to 90\n"));

        // A voter that is dead has no lag while nothing changes.
        assert_eq!([1, 2, 3, 4].map(|id| described.is_silent(id)), [true, false, false, false]);
        assert!(human(&described).contains("30 s ago"));
        let log = described.as_partition();
        assert_eq!((log.leader, &*log.replicas, &*log.isr), (Some(2), &[1, 2][..], &[2][..]));

        // Node 1 has had its disk replaced twice, and voter 3 has just started.
        let older_disk = DescribeQuorumResponseReplicaState {
            replica_directory_id: Uuid([1; 16]),
            ..state(1, 50, 10_000, 10_000)
        };
        let partition = DescribeQuorumResponsePartitionData {
            observers: vec![older_disk, state(1, 100, 90_000, 90_000)],
            current_voters: vec![
                state(1, 80, -1, -1),
                state(2, 100, 90_000, 90_000),
                state(3, 1, 90_000, -1),
            ],
            ..partition
        };
        let described = quorum(&partition, Vec::new());
        assert!(!described.is_silent(1));
        assert_eq!(described.role(1), Some(Role::Observer));
        assert_eq!(described.voters_blocking_removal(3), [1], "node 2 alone would be no majority");
        assert!(described.voters_blocking_removal(1).is_empty());
        assert!(described.missing_votes()[0].starts_with("node 1 has a new disk and no vote yet"));
        assert_eq!(described.observer(1).map(|member| member.directory_id), Some(Uuid::default()));
        assert_eq!(described.as_partition().isr, [2]);

        // Releases before Kafka 3.3 do not report the timestamps.
        let older = |state: &DescribeQuorumResponseReplicaState| DescribeQuorumResponseReplicaState {
            last_fetch_timestamp: -1,
            last_caught_up_timestamp: -1,
            ..state.clone()
        };
        let current_voters = partition.current_voters.iter().map(older).collect();
        let described =
            quorum(&DescribeQuorumResponsePartitionData { current_voters, ..partition }, Vec::new());
        assert!(described.as_partition().is_fully_replicated(), "what is not known is no fault");
    }
}

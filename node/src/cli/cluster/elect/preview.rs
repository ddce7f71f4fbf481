//! The part of an unclean election's dry run that shows where each replica ends, and which one would lead.

use super::{Election, FormerReplica};
use highwater_client::ClientError;
use highwater_command_support::output::{align_right, table, text};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::PreviewElections;
use highwater_core::replica::LogSummary;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::offsets::PartitionName;
use highwater_protocol::ErrorCode;
use serde::Serialize;

const NOT_COMPARED: &str = "this cluster does not compare the replicas' logs, so the election may pick a shorter one: stop \
    the replicas that must not lead. Highwater compares them from highwater.metadata.version=8, which \
    `highwater cluster features upgrade` sets";

const NOT_PERMITTED: &str =
    "the replicas' log ends are unknown: showing them needs the describe permission on the cluster";

/// The end of one replica's log.
#[derive(Debug, Serialize)]
pub(super) struct ReplicaEnd {
    node: i32,
    /// The leader epoch of the last record; `null` if the log is empty or unknown.
    leader_epoch: Option<i32>,
    /// The log end offset; `null` if it is unknown.
    end_offset: Option<i64>,
}

impl ReplicaEnd {
    fn new(node: BrokerId, log: Option<&LogSummary>) -> Self {
        Self {
            node: node.0,
            leader_epoch: log.and_then(LogSummary::last_epoch).map(|epoch| epoch.0),
            end_offset: log.map(|log| log.end.0),
        }
    }
}

/// Adds the log ends and the winner to each election. Returns advice if the cluster does not provide them, or if
/// a replica was rolled back.
pub(super) async fn add_log_ends(
    client: &Client,
    elections: &mut [Election],
) -> Result<Option<String>, CliError> {
    if elections.is_empty() {
        return Ok(None);
    }
    let response = async { client.any().await?.control(&PreviewElections).await };
    let previews = match response.await {
        Ok(previews) => previews,
        Err(ClientError::Kafka(ErrorCode::UnsupportedVersion, _)) => {
            return Ok(Some(NOT_COMPARED.to_owned()));
        }
        Err(ClientError::Kafka(ErrorCode::ClusterAuthorizationFailed, _)) => {
            return Ok(Some(NOT_PERMITTED.to_owned()));
        }
        Err(error) => return Err(CliError::call("the replicas' log ends cannot be read", &error)),
    };
    let previews: SortedMap<_, _> =
        previews.into_iter().map(|preview| ((preview.topic.clone(), preview.partition.0), preview)).collect();
    let mut outdated = SortedSet::new();
    for election in elections {
        if let Some(preview) = previews.get(&(election.topic.clone(), election.partition)) {
            outdated.extend(preview.outdated.iter().copied());
            let unverified = preview.unverified.iter().map(|id| id.0);
            election.unverified = unverified.filter(|id| election.candidates.contains(id)).collect();
            election.complete.retain(|id| !election.unverified.contains(id));
            election.would_lead = preview.winner.map(|winner| winner.0);
            election.log_ends =
                preview.logs.iter().map(|(id, log)| ReplicaEnd::new(*id, log.as_ref())).collect();
        }
    }
    let nodes = Vec::from_iter(outdated.iter().map(|id| format!("node {id}"))).join(" and ");
    Ok((!outdated.is_empty()).then(|| {
        format!(
            "{nodes} had all records, but has since started on an older copy of the data directory, or with shorter \
             logs than another replica had. If a newer directory exists, restart the node on it. Also start any replicas whose ends are unknown: the \
             controller then compares the logs and elects a leader"
        )
    }))
}

/// Fails if one of the `former_replicas` has a longer log than every replica that takes part in its election.
pub(super) async fn check_former_replicas(
    client: &Client,
    mut elections: Vec<Election>,
    former_replicas: &[FormerReplica],
) -> Result<(), CliError> {
    add_log_ends(client, &mut elections).await?;
    let is_longest = |former: &&FormerReplica| {
        let election =
            elections.iter().filter(|it| PartitionName::new(&it.topic, it.partition) == former.partition);
        let mut ends = election.flat_map(|election| &election.log_ends);
        ends.all(|end| (end.leader_epoch, end.end_offset) < (Some(former.last_epoch.0), Some(former.end.0)))
    };
    match former_replicas.iter().find(is_longest) {
        Some(former) => Err(CliError::new(format!(
            "no leader was elected: {}\n  to elect without that log, add --ignore-strays",
            former.advice()
        ))),
        None => Ok(()),
    }
}

/// Formats a table with one row for each replica, or nothing if the cluster has provided no log ends.
pub(super) fn format_log_ends(elections: &[Election]) -> String {
    if elections.iter().all(|election| election.log_ends.is_empty()) {
        return String::new();
    }
    let mut table = table(["TOPIC", "PARTITION", "NODE", "LEADER EPOCH", "END OFFSET", "WOULD LEAD"]);
    align_right(&mut table, &[1, 2, 3, 4]);
    for election in elections {
        for replica in &election.log_ends {
            let placeholder = if replica.end_offset.is_some() { "-" } else { "unknown" };
            let would_lead = if election.would_lead == Some(replica.node) { "yes" } else { "no" };
            table.add_row([
                election.topic.clone(),
                election.partition.to_string(),
                replica.node.to_string(),
                replica.leader_epoch.map_or_else(|| placeholder.to_owned(), |epoch| epoch.to_string()),
                replica.end_offset.map_or_else(|| placeholder.to_owned(), |offset| offset.to_string()),
                would_lead.to_owned(),
            ]);
        }
    }
    format!("\n{}", text(&table))
}

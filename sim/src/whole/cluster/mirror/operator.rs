//! The simulated operator of the target cluster, which sends the commands of `highwater mirror`.

use super::groups::{LATE, SLOW};
use super::history::{ClusterSide, MigrationContext, MigrationStage};
use super::{LOSSY, ORDERS, RECREATED, RETAINED};
use crate::shared::rng::Rng;
use crate::whole::client::{BROKER_PORT, RequestTarget, SimClient, SimWorld};
use highwater_client::ClientError;
use highwater_core::config::ConfigMap;
use highwater_core::metadata::Mirror;
use highwater_mirror::message::{
    MirrorControlReply, MirrorControlRequest, MirrorScope, encode_client_settings,
};
use std::sync::Arc;

pub(super) const MIRROR: &str = "old";

/// Returns the scope that selects `topics` of the mirror, or all of its topics if `topics` is empty.
pub(super) fn scope(topics: &[&str]) -> MirrorScope {
    MirrorScope { mirror: MIRROR.to_owned(), topics: topics.iter().map(|name| (*name).to_owned()).collect() }
}

/// Returns the definition of a mirror that copies the topics and groups of `source` that match `pattern`, but no
/// ACLs. Its interval is the longest that is allowed.
pub(super) fn definition(source: &SimWorld, pattern: &str) -> Mirror {
    Mirror {
        bootstrap: Vec::from_iter(source.hosts.iter().map(|host| format!("{host}:{BROKER_PORT}"))).join(","),
        client: encode_client_settings(&ConfigMap::new()),
        cluster_id: String::new(),
        topics: pattern.to_owned(),
        groups: pattern.to_owned(),
        should_copy_rules: false,
        has_local_retention: false,
        bytes_per_second_max: None,
        interval_ms: 3_600_000,
        is_paused: false,
        schemas_url: None,
    }
}

pub(super) fn create_command(migration: &MigrationContext, rng: &mut Rng) -> MirrorControlRequest {
    let mirror = Mirror {
        should_copy_rules: migration.features.should_copy_rules,
        has_local_retention: migration.features.is_keep_longer,
        bytes_per_second_max: rng.happens(200).then_some(30_000),
        interval_ms: migration.features.interval_ms,
        ..definition(migration.world(ClusterSide::Source), ".*")
    };
    MirrorControlRequest::Create { name: MIRROR.to_owned(), mirror: Box::new(mirror) }
}

/// Returns the command `resume --truncate` for all topics of the mirror.
pub(super) fn truncate_command() -> MirrorControlRequest {
    MirrorControlRequest::Resume { scope: scope(&[]), truncate: true }
}

/// Sends a mirror command to any node without retrying. Returns `None` if the command fails or no node is
/// reachable.
pub(super) async fn send_once(
    client: &mut SimClient,
    command: &MirrorControlRequest,
) -> Option<MirrorControlReply> {
    send(client, command).await?.ok()
}

/// Sends a mirror command to any node, and traces the result. Returns `None` if no node is reachable.
async fn send(
    client: &mut SimClient,
    command: &MirrorControlRequest,
) -> Option<Result<MirrorControlReply, ClientError>> {
    let connection = client.connection(RequestTarget::Any).await?;
    let reply = highwater_mirror_link::send_command(&connection, command).await;
    match &reply {
        Ok(MirrorControlReply::Status(_)) => {}
        Ok(MirrorControlReply::FailedOver(_)) => {
            client.world.record_key_event(format_args!("{command:?}: done"));
        }
        other => client.world.record_key_event(format_args!("{command:?}: {other:?}")),
    }
    if reply.is_err() {
        client.disconnect();
    }
    Some(reply)
}

/// Retries a mirror command until it succeeds, and returns the reply. Between attempts, it acts on the error
/// text like an operator: it sends `resume --truncate` if a stopped partition blocks a promotion, and excludes
/// the group that moved early from the mirror if that group's offsets conflict.
pub(super) async fn send_until_done(
    mut client: SimClient,
    command: MirrorControlRequest,
) -> MirrorControlReply {
    loop {
        let message = match send(&mut client, &command).await {
            Some(Ok(MirrorControlReply::Waiting(wait_reasons))) => wait_reasons.concat(),
            Some(Ok(reply)) => return reply,
            Some(Err(error)) => error.to_string(),
            None => String::new(),
        };
        // The suggested `resume` command names the mirror and the topic before this flag.
        if message.contains("--truncate") {
            send_once(&mut client, &truncate_command()).await;
        }
        if message.contains("may skip records") {
            keep_offsets_of_early_group(&mut client).await;
        }
        client.sleep_between(100, 400).await;
    }
}

/// Reconfigures the mirror to stop copying the offsets of the consumer group `EARLY`, so that the group keeps
/// the offsets that it has committed at the target. `EARLY` has already moved to the target permanently, but
/// the mirror cannot always distinguish such a move from a trial run. Afterwards the mirror copies only the
/// offsets of `LATE` and `SLOW`, which have not moved yet.
async fn keep_offsets_of_early_group(client: &mut SimClient) {
    let Some(MirrorControlReply::Status(mut statuses)) =
        send_once(client, &MirrorControlRequest::Status { name: None }).await
    else {
        return;
    };
    let Some(status) = statuses.pop() else { return };
    let mirror = Mirror {
        groups: format!("{LATE}|{SLOW}"),
        client: encode_client_settings(&ConfigMap::new()),
        ..status.mirror
    };
    send_once(client, &MirrorControlRequest::Create { name: status.name, mirror: Box::new(mirror) }).await;
}

/// Pauses, resumes and truncates the mirror at random during the fault stage. Failed commands are not retried.
pub(super) async fn run_random_commands(mut client: SimClient, migration: Arc<MigrationContext>) {
    while migration.is_before(MigrationStage::Settling) {
        client.sleep_between(300, 2500).await;
        let (pause, resume) = match client.rng.below(4) {
            0 => (Some(scope(&[])), truncate_command()),
            1 => {
                // Exclude the compacted topic: for that topic, a plain `resume` accepts that tombstones are
                // missing.
                let topic = scope(&[*client.rng.pick(&[ORDERS, RETAINED, LOSSY])]);
                (Some(topic.clone()), MirrorControlRequest::Resume { scope: topic, truncate: false })
            }
            _ => (None, truncate_command()),
        };
        if let Some(pause) = pause {
            send_once(&mut client, &MirrorControlRequest::Pause(pause)).await;
            client.sleep_between(0, 3000).await;
        }
        if let Some(reply) = send_once(&mut client, &resume).await {
            check_resume_reply(&migration, &reply);
        }
    }
}

/// Checks that a `resume --truncate` that replaces the copy of the recreated topic names the groups that have
/// consumed the old copy (O82). They keep their offsets, so they may skip records unless the operator acts.
pub(super) fn check_resume_reply(migration: &MigrationContext, reply: &MirrorControlReply) {
    let MirrorControlReply::Done(notes) = reply else { return };
    let text = notes.join(" ");
    if !text.contains(&format!("{RECREATED} is copied anew")) {
        return;
    }
    let readers = migration.history().readers_of_deleted_topic.take().unwrap_or_default();
    if let Some(group) = readers.iter().find(|group| !text.contains(&format!("{group} in {RECREATED}"))) {
        let description =
            format_args!("the group {group} has read dropped records, but the reply is {text:?}");
        migration.report_violation("O82", description);
    }
}

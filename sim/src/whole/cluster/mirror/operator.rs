//! The simulated operator of the target cluster, which sends the commands of `highwater mirror`.

use super::ledger::{Migration, Side, Stage};
use super::readers::LATE;
use super::{LOOSE, ORDERS, RETAINED};
use crate::shared::rng::Rng;
use crate::whole::client::{BROKER_PORT, Client, To};
use highwater_client::ClientError;
use highwater_core::config::ConfigMap;
use highwater_core::metadata::Mirror;
use highwater_mirror::message::{Answer, Command, Scope, seal_client};
use std::sync::Arc;

pub(super) const MIRROR: &str = "old";

/// Returns the scope that selects `topics` of the mirror, or all of its topics if `topics` is empty.
pub(super) fn scope(topics: &[&str]) -> Scope {
    Scope { mirror: MIRROR.to_owned(), topics: topics.iter().map(|name| (*name).to_owned()).collect() }
}

pub(super) fn create(migration: &Migration, rng: &mut Rng) -> Command {
    let hosts = migration.world(Side::Source).hosts.iter();
    let mirror = Mirror {
        bootstrap: Vec::from_iter(hosts.map(|host| format!("{host}:{BROKER_PORT}"))).join(","),
        client: seal_client(&ConfigMap::new()),
        cluster_id: String::new(),
        topics: ".*".to_owned(),
        groups: ".*".to_owned(),
        copies_rules: rng.happens(500),
        keeps_longer: migration.keeps_longer,
        bytes_per_second_max: rng.happens(200).then_some(30_000),
        // Ten intervals must not exceed the tombstone retention.
        interval_ms: 300,
        is_paused: false,
        schemas_url: None,
    };
    Command::Create { name: MIRROR.to_owned(), mirror: Box::new(mirror) }
}

/// Returns the command `resume --truncate` for all topics of the mirror.
pub(super) fn truncate() -> Command {
    Command::Resume { scope: scope(&[]), truncates: true }
}

/// Sends a mirror command to any node without retrying. Returns `None` if the command fails.
pub(super) async fn ask(client: &mut Client, command: &Command) -> Option<Answer> {
    send(client, command).await?.ok()
}

/// Sends a mirror command to any node, and traces the result. Returns `None` if no node is reachable.
async fn send(client: &mut Client, command: &Command) -> Option<Result<Answer, ClientError>> {
    let connection = client.connection(To::Any).await?;
    let answer = highwater_mirror_link::ask(&connection, command).await;
    match &answer {
        Ok(Answer::Status(_)) => {}
        Ok(Answer::FailedOver(_)) => client.world.note(format_args!("{command:?}: done")),
        other => client.world.note(format_args!("{command:?}: {other:?}")),
    }
    if answer.is_err() {
        client.disconnect();
    }
    Some(answer)
}

/// Retries a mirror command until it succeeds. If a stopped partition or an offset conflict blocks a promotion,
/// applies the remedy first.
pub(super) async fn insist(mut client: Client, command: Command) -> Answer {
    loop {
        let said = match send(&mut client, &command).await {
            Some(Ok(Answer::Waiting(waits))) => waits.concat(),
            Some(Ok(answer)) => return answer,
            Some(Err(refusal)) => refusal.to_string(),
            None => String::new(),
        };
        if said.contains("resume --truncate") {
            ask(&mut client, &truncate()).await;
        }
        if said.contains("may skip records") {
            keep_offsets_of_early_group(&mut client).await;
        }
        client.rest(100, 400).await;
    }
}

/// Reconfigures the mirror to copy only the offsets of the `LATE` group. The early group has moved to the
/// target permanently, which the mirror cannot always distinguish from a trial run.
async fn keep_offsets_of_early_group(client: &mut Client) {
    let Some(Answer::Status(mut all)) = ask(client, &Command::Status { name: None }).await else { return };
    let Some(status) = all.pop() else { return };
    let mirror = Mirror { groups: LATE.to_owned(), client: seal_client(&ConfigMap::new()), ..status.mirror };
    ask(client, &Command::Create { name: status.name, mirror: Box::new(mirror) }).await;
}

/// Pauses, resumes and truncates the mirror at random during the fault stage. Failed commands are not retried.
pub(super) async fn meddle(mut client: Client, migration: Arc<Migration>) {
    while migration.is_before(Stage::Settling) {
        client.rest(300, 2500).await;
        let (pause, resume) = match client.rng.below(4) {
            0 => (Some(scope(&[])), truncate()),
            1 => {
                // Exclude the compacted topic: for that topic, a plain `resume` accepts that tombstones are
                // missing.
                let topic = scope(&[*client.rng.pick(&[ORDERS, RETAINED, LOOSE])]);
                (Some(topic.clone()), Command::Resume { scope: topic, truncates: false })
            }
            _ => (None, truncate()),
        };
        if let Some(pause) = pause {
            ask(&mut client, &Command::Pause(pause)).await;
            client.rest(0, 3000).await;
        }
        ask(&mut client, &resume).await;
    }
}

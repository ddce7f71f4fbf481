//! The restore of one deleted topic, into the cluster that has deleted it.
//!
//! The topic comes back under its old id, which the names of its objects contain. The sweep deletes the objects of deleted topics, so
//! a hold is written before anything relies on them (`highwater_tier::sweep`).

use super::report::{Outcome, Report, print_done_before};
use super::source::Source;
use super::{RestoreArgs, check_damage, leaders, now, target};
use bytes::Bytes;
use highwater_cli_common::Output;
use highwater_core::ids::TopicId;
use highwater_core::metadata::{is_internal, validate_topic_name};
use highwater_report::CliError;
use highwater_report::client::Client;
use highwater_tier::backup::BackupName;
use highwater_tier::restore::Scope;
use highwater_tier::sweep::Hold;
use std::time::{Duration, Instant};

/// Refuses names that no restore can give or find.
pub(super) fn check_names(name: &str, new_name: Option<&str>) -> Result<(), CliError> {
    for (flag, name) in [("--topic", Some(name)), ("--as", new_name)] {
        let Some(name) = name else { continue };
        validate_topic_name(name).map_err(|error| CliError::usage(format!("{flag}: {error}")))?;
        if is_internal(name) {
            return Err(CliError::usage(format!(
                "{flag} {name}: internal topics come back only with a whole cluster"
            )));
        }
    }
    Ok(())
}

pub(super) async fn restore(
    args: &RestoreArgs,
    name: &str,
    source: &Source,
    client: &Client,
    output: Output,
) -> Result<(), CliError> {
    let claim = source.claim().await?;
    let (survey, owner) = target::survey_with_claim(client, source, &claim).await?;
    if claim.owner != owner || survey.restored_generation < claim.generation {
        return Err(CliError::new(format!(
            "{} belongs to another cluster, or this one has not finished its restore\n  \
             a single topic comes back only into the cluster that writes there; without --topic this one takes the whole backup",
            source.url
        )));
    }
    let new_name = args.new_name.as_deref().unwrap_or(name);
    let name_is_taken = || {
        CliError::new(format!(
            "nothing is restored, because the cluster has a topic {new_name}\n  \
             --as NEW brings the deleted topic back under another name"
        ))
    };
    // An earlier run of this command has left a hold for the topic that it brought.
    let existing = survey.topics.iter().find(|topic| topic.name == new_name).map(|topic| topic.id);
    if let Some(id) = existing
        && !has_hold(source, id).await?
    {
        return Err(name_is_taken());
    }
    let is_wanted = |id: TopicId| existing == Some(id) || survey.topics.iter().all(|topic| topic.id != id);
    let (chosen, id) = source.backup_with_topic(args.at, name, &is_wanted).await?;
    if existing == Some(id) {
        print_done_before(output, source, &format!("The topic {new_name} was restored before."))?;
        return leaders::wait_for_topics(client, Some(new_name)).await;
    }
    if existing.is_some() {
        return Err(name_is_taken());
    }

    let plan =
        source.plan(args, &chosen.backup, Scope::Topic(id, new_name), claim.generation, &survey).await?;
    check_damage(args, &plan)?;
    target::check(client, &plan.restoration).await?;

    let held_at = Instant::now();
    let hold = Hold { generation: claim.generation, metadata_offset: survey.metadata_offset, time: now() };
    write_hold(source, &hold, id, chosen.backup.name).await?;
    source.ask("writing the repairs", plan.write_repairs(&*source.store)).await?;
    if held_at.elapsed() >= Hold::time_max(Duration::from_millis(survey.delete_delay_ms)) {
        return Err(CliError::new(
            "nothing is restored, because the store took too long: run the command again",
        ));
    }
    let mut notes = target::commit(client, &plan.restoration).await?;
    notes.push(format!(
        "The offsets of groups went with the deleted topic, and do not come back. Consumers of {new_name} start where their \
         auto.offset.reset says, unless `highwater group reset-offsets` moves them first."
    ));
    output.print(&Report::of(source, &chosen, &plan, Outcome::Restored, notes), Report::text)?;
    leaders::wait_for_plan(client, &plan).await
}

async fn has_hold(source: &Source, id: TopicId) -> Result<bool, CliError> {
    Ok(!source.ask("looking for an earlier restore", Hold::list(&*source.store, id)).await?.is_empty())
}

/// The sweep deletes a backup before the objects that only this backup names. So if the backup outlives the hold's arrival, they do.
async fn write_hold(source: &Source, hold: &Hold, id: TopicId, backup: BackupName) -> Result<(), CliError> {
    source.ask("writing the hold", source.store.put(&hold.name(id), vec![Bytes::new()])).await?;
    let reading = source.store.get(&backup.to_string(), Some(0..1));
    source.ask("reading the backup again", reading).await.map(drop).map_err(|error| {
        error.context(
            "nothing is restored: highwater.tiering.delete.delay.ms may just have run out for this topic",
        )
    })
}

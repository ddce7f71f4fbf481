//! The restore of one topic into a running cluster.
//!
//! A deleted topic comes back under its old id, which the names of its objects contain. A topic that still exists, or one from
//! another store, is copied to a new id. The sweep deletes the objects of topics that the cluster does not have, so a hold is
//! written before anything relies on them (`highwater_tier::garbage`).

use super::report::{Outcome, Report, note_on_copy, print_done_before};
use super::source::Source;
use super::{RestoreArgs, check_damage, leaders, now, receipts, target, telling};
use crate::cli::backup;
use highwater_cli_common::Output;
use highwater_core::ids::TopicId;
use highwater_core::metadata::restoration::RestoreTargetSummary;
use highwater_core::metadata::{is_internal, validate_topic_name};
use highwater_report::CliError;
use highwater_report::client::Client;
use highwater_report::random::random;
use highwater_tier::backup::BackupName;
use highwater_tier::garbage::RestoreHold;
use highwater_tier::restore::{RestoreReceipt, RestoreScope};
use std::time::{Duration, Instant};

/// A controller that follows a killed one has the lease within this time.
const LEASE_WAIT_MAX: Duration = Duration::from_secs(60);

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
    let own = target::own_store(args, source, client).await?;
    let home = own.as_ref().unwrap_or(source);
    let (survey, generation) = survey_of_owner(home, client).await?;
    let id_of = |name: &str| survey.topics.iter().find(|topic| topic.name == name).map(|topic| topic.id);
    let new_name = args.new_name.as_deref().unwrap_or(name);
    if let Some(existing) = id_of(new_name) {
        check_earlier_run(args, name, (source, home), existing).await?;
        print_done_before(output, source, &format!("The topic {new_name} was restored before."))?;
        return leaders::wait_for_topics(client, Some(new_name)).await;
    }
    let current = if args.read_only {
        source.backup(None).await?.backup.image.topic(name).map(|topic| topic.id)
    } else {
        id_of(name)
    };
    let (chosen, old_id) = source.backup_with_topic(args.at, name, current).await?;
    let options = args.options(generation, &survey)?;
    let mut plan = source.plan(args, &chosen.backup, RestoreScope::Topic(old_id, new_name), options).await?;
    check_damage(args, &plan)?;
    let is_copy = args.read_only || survey.topics.iter().any(|topic| topic.id == old_id);
    let id = if is_copy { TopicId(random()?) } else { old_id };
    plan.rename_topic_id(id);
    target::check(client, &plan.restoration).await?;

    let receipt = receipts::asked(args, source, Some(chosen.backup.name));
    let holder = Holder { home, survey: &survey, generation, id, receipt };
    let work = async {
        if is_copy {
            return source.copy(args, &mut plan, home, options).await;
        }
        check_backup_is_there(source, chosen.backup.name).await?;
        source.ask("writing the repairs", plan.write_repairs(&*source.store)).await
    };
    holder.during(work).await?;
    let mut notes = target::commit(client, &plan.restoration).await?;
    notes.extend(own.as_ref().map(|home| note_on_copy(source, home)));
    notes.push(format!(
        "The offsets of groups do not come back with a topic. Consumers of {new_name} start where their \
         auto.offset.reset says, unless `highwater group reset-offsets` moves them first."
    ));
    output.print(&Report::of(source, &chosen, &plan, Outcome::Restored, notes), Report::text)?;
    leaders::wait_for_plan(client, &plan).await
}

/// The survey of the cluster that writes to this store, and the generation of its claim.
async fn survey_of_owner(home: &Source, client: &Client) -> Result<(RestoreTargetSummary, u32), CliError> {
    let claim = home.claim().await?;
    let (survey, owner) = target::survey_with_claim(client, home, &claim).await?;
    if claim.owner != owner || survey.restored_generation < claim.generation {
        return Err(CliError::new(format!(
            "{} belongs to another cluster, or this one has not finished its restore\n  \
             without --topic this one takes the whole backup; --read-only copies a topic into a cluster with its own store",
            home.url
        )));
    }
    wait_for_lease(client).await?;
    Ok((survey, claim.generation))
}

/// A copy of the disks has the claim, too. The owner's sweep would delete the objects of a topic that only the copy knows.
async fn wait_for_lease(client: &Client) -> Result<(), CliError> {
    let begun = Instant::now();
    let waiting = async {
        // An earlier release does not answer this, and has no lease.
        while let Ok(status) = backup::status(client, &[]).await
            && !status.may_write
        {
            if status.fault.is_some() || begun.elapsed() > LEASE_WAIT_MAX {
                let why = status.fault.unwrap_or("`highwater backup reclaim` shows who does".to_owned());
                return Err(CliError::new(format!(
                    "nothing is restored, because this cluster does not hold the lease on its store\n  {why}"
                )));
            }
            tokio::time::sleep(target::LOOK_INTERVAL).await;
        }
        Ok(())
    };
    telling(|| "the active controller does not hold the lease on the store yet".to_owned(), waiting).await
}

/// Fails unless an earlier run of the same command has made the `existing` topic. Such a run has left a hold.
async fn check_earlier_run(
    args: &RestoreArgs,
    name: &str,
    (source, home): (&Source, &Source),
    existing: TopicId,
) -> Result<(), CliError> {
    const WAY_OUT: &str = "--as NEW brings the topic back under another name";
    let new_name = args.new_name.as_deref().unwrap_or(name);
    let name_is_taken = || {
        CliError::new(format!("nothing is restored, because the cluster has a topic {new_name}\n  {WAY_OUT}"))
    };
    let holds = home.ask("looking for an earlier restore", RestoreHold::list(&*home.store, existing)).await?;
    let hold = holds.into_iter().max_by_key(|hold| hold.time).ok_or_else(name_is_taken)?;
    let earlier =
        home.ask("reading the hold", RestoreReceipt::read(&*home.store, &hold.name(existing))).await?;
    // The hold of an earlier release is empty.
    let earlier = earlier.ok_or_else(name_is_taken)?;
    let backup = match args.at {
        Some(at) => Some(source.backup_with_topic(Some(at), name, None).await?.0.backup.name),
        None => None,
    };
    receipts::check_same(&earlier, &receipts::asked(args, source, backup), WAY_OUT)
}

/// The sweep deletes a backup before the objects that only this backup names. So if the backup outlives the hold's arrival, they do.
async fn check_backup_is_there(source: &Source, backup: BackupName) -> Result<(), CliError> {
    let name = backup.to_string();
    let reading = source.store.get(&name, Some(0..1));
    source.ask("reading the backup again", reading).await.map(drop).map_err(|error| {
        error.context(
            "nothing is restored: highwater.tiering.delete.delay.ms may just have run out for this topic",
        )
    })
}

/// Writes the holds of one topic.
struct Holder<'a> {
    home: &'a Source,
    survey: &'a RestoreTargetSummary,
    generation: u32,
    id: TopicId,
    receipt: RestoreReceipt,
}

impl Holder<'_> {
    /// Runs `work` under a hold that is renewed without a gap.
    async fn during(&self, work: impl Future<Output = Result<(), CliError>>) -> Result<(), CliError> {
        let lasts = RestoreHold::restore_timeout(Duration::from_millis(self.survey.delete_delay_ms));
        let check_in_time = |held_at: Instant| {
            if held_at.elapsed() < lasts {
                return Ok(());
            }
            Err(CliError::new("nothing is restored, because the store took too long: run the command again"))
        };
        let mut held_at = self.write().await?;
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                () = tokio::time::sleep((lasts / 3).saturating_sub(held_at.elapsed())) => {}
                done = &mut work => return done.and_then(|()| check_in_time(held_at)),
            }
            let renewed_at = self.write().await?;
            check_in_time(held_at)?;
            held_at = renewed_at;
        }
    }

    async fn write(&self) -> Result<Instant, CliError> {
        let begun = Instant::now();
        let hold = RestoreHold {
            generation: self.generation,
            metadata_offset: self.survey.metadata_offset,
            time: now(),
        };
        self.home.ask("writing the hold", self.receipt.write(&*self.home.store, &hold.name(self.id))).await?;
        Ok(begun)
    }
}

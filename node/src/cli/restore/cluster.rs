//! The restore of a whole cluster.
//!
//! ```text
//!  survey ─▶ plan ─▶ check ─▶ is the old cluster silent? ─▶ claim ─▶ write the repairs ─▶ commit ─▶ wait for leaders
//!  '───────────────── changes nothing ───────────────────'
//! ```
//!
//! `--read-only` copies the objects into the cluster's own store instead of the watch, and claims that one.
//!
//! A second run finds out where the first has stopped: the newest claim is this cluster's, and the metadata say whether that
//! generation is restored.

use super::report::{Outcome, Report, note_on_copy, print_done_before};
use super::source::Source;
use super::target::{self, LOOK_INTERVAL};
use super::watch::Watch;
use super::{RestoreArgs, check_damage, leaders, now, receipts, telling};
use highwater_cli_common::Output;
use highwater_cli_common::waiting::format_name_list;
use highwater_core::metadata::restoration::RestorePayload;
use highwater_report::client::Client;
use highwater_report::{CliError, datetime};
use highwater_tier::ownership::{self, OwnershipMarker, OwnershipStatus, StoreOwner};
use highwater_tier::restore::{RestoreReceipt, RestoreScope};
use std::time::{Duration, Instant};

/// How long the command waits for nodes of the new cluster that do not run yet.
const NODES_WAIT_MAX: Duration = Duration::from_secs(10);

/// How a cluster that was restored gets another restore.
const START_EMPTY: &str = "to restore once more, start the nodes with empty data directories";

pub(super) async fn restore(
    args: &RestoreArgs,
    source: &Source,
    client: &Client,
    output: Output,
) -> Result<(), CliError> {
    let own = target::own_store(args, source, client).await?;
    let home = own.as_ref().unwrap_or(source);
    let claim = home.claim().await?;
    let (survey, owner) = target::survey_with_claim(client, home, &claim).await?;
    let is_owner = claim.owner == owner;
    let is_settled = is_owner && survey.restored_generation >= claim.generation;
    // A new cluster has claimed its own store, and a copy goes into that.
    let is_new_home = args.read_only && claim.generation == 0;
    if is_settled && !is_new_home {
        return finish_earlier_run(args, (source, home), client, &claim, output).await;
    }
    let has_claimed = is_owner && !is_settled;
    let generation = if has_claimed { claim.generation } else { claim.generation.saturating_add(1) };

    // What needs no plan is checked first, because the plan may take long.
    target::check(client, &RestorePayload { generation: Some(generation), ..RestorePayload::default() })
        .await?;
    if !args.force {
        wait_for_nodes(client).await?;
    }
    let watch = Watch::begin(home, &claim).await?;
    let chosen = source.backup(args.at).await?;
    let options = args.options(generation, &survey)?;
    let mut plan = source.plan(args, &chosen.backup, RestoreScope::Cluster, options).await?;
    check_damage(args, &plan)?;
    target::check(client, &plan.restoration).await?;

    if args.read_only {
        // The sweep spares objects of a generation that nobody has claimed yet.
        source.copy(args, &mut plan, home, options).await?;
    }
    if !is_owner && !args.force {
        watch.until_silent(home, &claim, &survey).await?;
    }
    if !has_claimed {
        take_over(home, client, generation, &owner).await?;
    }
    home.ask("writing the repairs", plan.write_repairs(&*home.store)).await?;
    let receipt = receipts::asked(args, source, Some(chosen.backup.name));
    home.ask("writing the receipt", receipt.write(&*home.store, &RestoreReceipt::name(generation))).await?;
    let mut notes = target::commit(client, &plan.restoration).await?;
    notes.extend(own.map(|home| note_on_copy(source, &home)));
    output.print(&Report::of(source, &chosen, &plan, Outcome::Restored, notes), Report::text)?;
    leaders::wait_for_plan(client, &plan).await
}

/// The cluster has its store, and needs no restore. If an earlier run has given it both, only the waiting may be left.
async fn finish_earlier_run(
    args: &RestoreArgs,
    (source, home): (&Source, &Source),
    client: &Client,
    claim: &OwnershipMarker,
    output: Output,
) -> Result<(), CliError> {
    let name = RestoreReceipt::name(claim.generation);
    let earlier = home.ask("reading the receipt", RestoreReceipt::read(&*home.store, &name)).await?;
    let has_reclaimed = earlier.as_ref().is_some_and(|earlier| earlier.backup.is_none());
    let asks_for_own_backup = !args.read_only && args.at.is_some_and(|at| at >= claim.created_at);
    if claim.generation == 0 || has_reclaimed || asks_for_own_backup {
        return Err(CliError::new(format!(
            "this cluster has written the backups in {}, and only an empty one can take them\n  \
             --topic NAME brings back one topic; to go back in time, start the nodes with empty data directories",
            home.url
        )));
    }
    let backup = if args.at.is_some() { Some(source.backup(args.at).await?.backup.name) } else { None };
    // An earlier release wrote no receipt, and knew neither copies nor settings.
    let earlier = earlier.unwrap_or(RestoreReceipt {
        backup,
        download_all: args.download,
        ..RestoreReceipt::default()
    });
    receipts::check_same(&earlier, &receipts::asked(args, source, backup), START_EMPTY)?;
    let text =
        format!("This cluster was restored from {} at {}.", source.url, datetime::format(claim.created_at));
    print_done_before(output, source, &text)?;
    leaders::wait_for_topics(client, None).await
}

/// Replicas are placed on the brokers that the cluster knows, so a restore must not begin while some are still starting.
async fn wait_for_nodes(client: &Client) -> Result<(), CliError> {
    let begun = Instant::now();
    let waiting = async {
        loop {
            let absent = target::survey(client).await?.offline_nodes;
            if absent.is_empty() {
                return Ok(());
            }
            if begun.elapsed() >= NODES_WAIT_MAX {
                let ids = format_name_list(&Vec::from_iter(absent.iter().map(ToString::to_string)));
                return Err(CliError::new(format!(
                    "nothing is restored, because these nodes of the cluster do not run: {ids}\n  \
                     start them, so that they get their share of the partitions; --force goes on without them"
                )));
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    };
    telling(|| "not all nodes of the cluster run".to_owned(), waiting).await
}

async fn take_over(
    source: &Source,
    client: &Client,
    generation: u32,
    owner: &StoreOwner,
) -> Result<(), CliError> {
    let claiming = ownership::acquire(&*source.store, generation, owner, now());
    match source.ask("writing the ownership marker", claiming).await? {
        OwnershipStatus::Owned(claim) => target::survey_with_claim(client, source, &claim).await.map(drop),
        OwnershipStatus::Foreign(other) => Err(CliError::new(format!(
            "nothing is restored, because the cluster {} has just taken {} over",
            other.owner.cluster_id, source.url
        ))),
        OwnershipStatus::Unowned => Err(CliError::new(format!(
            "nothing is restored, because {} does not keep the ownership marker",
            source.url
        ))),
    }
}

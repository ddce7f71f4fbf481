//! The restore of a whole cluster.
//!
//! ```text
//!  survey ─▶ plan ─▶ check ─▶ is the old cluster silent? ─▶ claim ─▶ write the repairs ─▶ commit ─▶ wait for leaders
//!  '───────────────── changes nothing ───────────────────'
//! ```
//!
//! A second run finds out where the first has stopped: the newest claim is this cluster's, and the metadata say whether that
//! generation is restored.

use super::report::{Outcome, Report, print_done_before};
use super::source::Source;
use super::target::{self, LOOK_INTERVAL};
use super::{RestoreArgs, check_damage, leaders, now, telling};
use highwater_cli_common::Output;
use highwater_cli_common::waiting::listed;
use highwater_core::metadata::restoration::{Restoration, Survey};
use highwater_report::client::Client;
use highwater_report::groups::lag::duration;
use highwater_report::{CliError, datetime};
use highwater_tier::backup::BackupName;
use highwater_tier::claim::{self, Claim, Owner, Standing};
use highwater_tier::restore::Scope;
use std::time::{Duration, Instant};

/// How long the command waits for nodes of the new cluster that do not run yet.
const NODES_WAIT_MAX: Duration = Duration::from_secs(10);

/// How often the backups are listed while the old cluster is watched.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn restore(
    args: &RestoreArgs,
    source: &Source,
    client: &Client,
    output: Output,
) -> Result<(), CliError> {
    let claim = source.claim().await?;
    let (survey, owner) = target::survey_with_claim(client, source, &claim).await?;
    let has_claimed = claim.owner == owner;
    if has_claimed && survey.restored_generation >= claim.generation {
        return finish_earlier_run(args, source, client, &claim, output).await;
    }
    let generation = if has_claimed { claim.generation } else { claim.generation.saturating_add(1) };

    // What needs no plan is checked first, because the plan may take long.
    target::check(client, &Restoration { generation: Some(generation), ..Restoration::default() }).await?;
    if !args.force {
        wait_for_nodes(client).await?;
    }
    let watch = Watch { begun: Instant::now(), newest: source.names().await?.last().copied() };
    let chosen = source.backup(args.at).await?;
    let plan = source.plan(args, &chosen.backup, Scope::Cluster, generation, &survey).await?;
    check_damage(args, &plan)?;
    target::check(client, &plan.restoration).await?;

    if !has_claimed {
        if !args.force {
            watch.until_silent(source, &claim, &survey).await?;
        }
        take_over(source, client, generation, &owner).await?;
    }
    source.ask("writing the repairs", plan.write_repairs(&*source.store)).await?;
    let notes = target::commit(client, &plan.restoration).await?;
    output.print(&Report::of(source, &chosen, &plan, Outcome::Restored, notes), Report::text)?;
    leaders::wait_for_plan(client, &plan).await
}

/// The cluster has the store, and needs no restore. If an earlier run has given it both, only the waiting may be left.
async fn finish_earlier_run(
    args: &RestoreArgs,
    source: &Source,
    client: &Client,
    claim: &Claim,
    output: Output,
) -> Result<(), CliError> {
    let asks_for_own_backup = args.at.is_some_and(|at| at >= claim.at);
    if claim.generation == 0 || asks_for_own_backup {
        return Err(CliError::new(format!(
            "this cluster has written the backups in {}, and only an empty one can take them\n  \
             --topic NAME brings back a deleted topic; to go back in time, start the nodes with empty data directories",
            source.url
        )));
    }
    let text = format!("This cluster was restored from {} at {}.", source.url, datetime::format(claim.at));
    print_done_before(output, source, &text)?;
    leaders::wait_for_topics(client, None).await
}

/// Replicas are placed on the brokers that the cluster knows, so a restore must not begin while some are still starting.
async fn wait_for_nodes(client: &Client) -> Result<(), CliError> {
    let begun = Instant::now();
    let waiting = async {
        loop {
            let absent = target::survey(client).await?.absent_nodes;
            if absent.is_empty() {
                return Ok(());
            }
            if begun.elapsed() >= NODES_WAIT_MAX {
                let ids = listed(&Vec::from_iter(absent.iter().map(ToString::to_string)));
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

/// Looks out for backups of the old cluster. It would stop uploading as soon as another one claims its store.
struct Watch {
    begun: Instant,
    /// The newest backup when the watch began.
    newest: Option<BackupName>,
}

impl Watch {
    /// Returns once the old cluster has been silent for two intervals of its backups. An idle cluster is silent, too.
    async fn until_silent(&self, source: &Source, claim: &Claim, survey: &Survey) -> Result<(), CliError> {
        let silence = Duration::from_millis(survey.backup_interval_ms.saturating_mul(2));
        let last_sign = self.newest.map_or(claim.at, |name| name.time.max(claim.at));
        let left = || {
            let age = Duration::from_millis(u64::try_from(now().ms_since(last_sign)).unwrap_or(0));
            // The old cluster's clock may have been ahead of this one.
            silence.saturating_sub(age.max(self.begun.elapsed()))
        };
        let watching = async {
            loop {
                let pause = left().min(WATCH_INTERVAL);
                tokio::time::sleep(pause).await;
                if source.names().await?.last() > self.newest.as_ref() {
                    return Err(CliError::new(format!(
                        "nothing is restored, because the cluster {} still writes backups to {}\n  \
                         stop it first; --dry-run rehearses beside it, and --force takes the store away from it",
                        claim.owner.cluster_id, source.url
                    )));
                }
                if pause.is_zero() {
                    return Ok(());
                }
            }
        };
        let why = || {
            let left = duration(Some(left().as_secs_f64()));
            format!(
                "the newest backup is so recent that the old cluster may still run; {left} will tell, and --force does not wait"
            )
        };
        telling(why, watching).await
    }
}

async fn take_over(source: &Source, client: &Client, generation: u32, owner: &Owner) -> Result<(), CliError> {
    let claiming = claim::claim(&*source.store, generation, owner, now());
    match source.ask("writing the claim", claiming).await? {
        Standing::Ours(claim) => target::survey_with_claim(client, source, &claim).await.map(drop),
        Standing::Foreign(other) => Err(CliError::new(format!(
            "nothing is restored, because the cluster {} has just taken {} over",
            other.owner.cluster_id, source.url
        ))),
        Standing::Unclaimed => {
            Err(CliError::new(format!("nothing is restored, because {} does not keep the claim", source.url)))
        }
    }
}

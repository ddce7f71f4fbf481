//! `highwater backup mark-moved`: leaves the notice of a move in the old store, if the cluster could not.
//!
//! After a restart with other settings, a cluster has neither the old store's location nor its access keys.

use crate::cli::restore::source::{StoreArgs, describe_move};
use crate::cli::restore::{now, with_progress};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::block_on;
use highwater_operations::CliError;
use highwater_tier::relocation::MoveNotice;
use std::path::PathBuf;

/// Flags of `highwater backup mark-moved`.
#[derive(Debug, Args)]
#[command(
    after_help = "URL, --node-config, --endpoint and --region describe the old store. No running cluster is needed."
)]
pub(in crate::cli) struct MarkMovedArgs {
    #[command(flatten)]
    store: StoreArgs,
    /// The URL of the object store that the cluster uses now
    #[arg(long, value_name = "URL")]
    to: String,
    /// Read the new store's endpoint and access keys from a node's settings file, if they differ from the old store's
    #[arg(long, value_name = "FILE")]
    to_node_config: Option<PathBuf>,
    /// Only check that the cluster has moved
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(args: &MarkMovedArgs, output: Output) -> Result<(), CliError> {
    let old = args.store.open()?;
    let new_args = args.store.for_second_store(&args.to, args.to_node_config.clone());
    let new = new_args.open()?;
    let endpoint = new_args.settings()?.and_then(|settings| settings.endpoint);
    let marking = async {
        let notice = MoveNotice::from_stores(&*old.store, &*new.store, new.url.clone(), endpoint, now())
            .await
            .map_err(|error| CliError::new(format!("nothing is changed, because {error}")))?;
        if !args.dry_run {
            let result = notice.write(&*old.store).await;
            result.map_err(|error| {
                CliError::new(format!("the notice cannot be written to {}: {error}", old.url))
            })?;
        }
        let document = serde_json::json!({
            "url": old.url,
            "new_url": notice.url,
            "cluster_id": notice.cluster_id,
            "moved_timestamp": notice.moved_at.0,
            "dry_run": args.dry_run,
        });
        let verb = if args.dry_run { "Would record" } else { "Recorded" };
        output.print(&document, |_| format!("{verb} in {} that {}.\n", old.url, describe_move(&notice)))
    };
    block_on(with_progress(|| format!("comparing {} with {}", old.url, new.url), marking))
}

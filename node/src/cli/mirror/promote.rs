//! `highwater mirror promote`

use super::values::{parse_time, span};
use super::{ScopeArgs, controller};
use clap::Args;
use highwater_cli_common::Output;
use highwater_cli_common::connect::ConnectArgs;
use highwater_cli_common::output::note;
use highwater_cli_common::waiting::Rarely;
use highwater_mirror::message::{Answer, Command, Scope};
use highwater_mirror::plan::listed;
use highwater_mirror::promotion::LAPSE;
use highwater_report::CliError;
use highwater_report::client::Client;
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PAUSE: Duration = Duration::from_millis(100);
/// How many of the things that a promotion waits for are shown.
const WAITS_MAX: usize = 5;

/// Flags of `highwater mirror promote`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror promote old
  highwater mirror promote old orders payments --fence --timeout 5m

Stop the producers at the source first. The topics are promoted together, or none of them is.")]
pub(in crate::cli) struct PromoteArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    /// First deny writes at the source by an ACL; the mirror's user needs the right alter on that cluster
    #[arg(long)]
    fence: bool,
    /// Give up after this time
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_time)]
    timeout: Duration,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Promoted {
    mirror: String,
    promoted: Vec<String>,
}

/// Promotes topics, once nothing is missing.
pub(super) fn run(args: &PromoteArgs, output: Output) -> Result<(), CliError> {
    let scope = &args.scope.scope();
    let promoted = args.connect.run(|client| async move { attempts(&client, args, scope).await })?;
    output.print(&Promoted { mirror: scope.mirror.clone(), promoted }, |Promoted { mirror, promoted }| {
        if promoted.is_empty() {
            return format!("mirror {mirror} has no topic to promote");
        }
        format!("promoted with nothing missing: {}\nproducers can write here now", listed(promoted))
    })
}

async fn attempts(client: &Client, args: &PromoteArgs, scope: &Scope) -> Result<Vec<String>, CliError> {
    let command = Command::Promote { scope: scope.clone(), fences: args.fence };
    let begun = Instant::now();
    let mut rarely = Rarely::new();
    loop {
        let waits = match controller::ask_about(client, "promote", scope, &command).await? {
            Answer::Promoted(topics) => return Ok(topics),
            Answer::Waiting(waits) => first_few(&waits),
            _ => return Err(controller::unexpected()),
        };
        let waited = span(i64::try_from(begun.elapsed().as_millis()).unwrap_or(i64::MAX));
        if begun.elapsed() >= args.timeout {
            return Err(CliError::new(format!(
                "nothing is promoted after {waited}, because:{waits}\n{}\nif the source is gone for good, \
                 `highwater mirror failover` does not wait",
                if_abandoned(args.fence)
            )));
        }
        if rarely.is_due(begun.elapsed()) {
            note(format!("waiting for {waited}:{waits}\n{}", if_abandoned(args.fence)));
        }
        sleep(PAUSE).await;
    }
}

fn first_few(waits: &[String]) -> String {
    let mut text: String = waits.iter().take(WAITS_MAX).map(|wait| format!("\n  {wait}")).collect();
    if waits.len() > WAITS_MAX {
        text += "\n  and more: `highwater mirror status --partitions` shows all";
    }
    text
}

fn if_abandoned(is_fenced: bool) -> String {
    let fence =
        if is_fenced { "; the ACL that denies writes stays at the source until you remove it" } else { "" };
    format!("without this command the promotion lapses in {} s, and the copy goes on{fence}", LAPSE.as_secs())
}

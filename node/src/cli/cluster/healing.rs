//! `highwater cluster healing`: the moves with which the controller restores redundancy, and their obstacles.

use super::state;
use crate::cli::mirror::values::span;
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{align_right, bytes, count, table, text};
use highwater_core::healing::{
    DescribeHealing, HealingMode, HealingStatus, MoveStatus, MoveTotals, NodeStatus,
};
use highwater_core::ids::BrokerId;
use highwater_operations::CliError;

const UNKNOWN: &str = "unknown";

/// Flags of `highwater cluster healing`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater cluster healing
      lists the replicas that the controller is restoring, and explains what it cannot restore
  highwater cluster healing --without 4
      shows which replicas would move if node 4 were lost, and whether the other nodes have room for them

The command changes nothing. The setting highwater.healing controls whether the controller restores lost replicas \
automatically.")]
pub(in crate::cli) struct HealingArgs {
    /// Show how the controller would recreate this broker's replicas if the broker failed
    #[arg(long, value_name = "NODE")]
    without: Option<i32>,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(super) fn run(args: &HealingArgs, output: Output) -> Result<(), CliError> {
    let request = DescribeHealing { without: args.without.map(BrokerId) };
    let status = args.connect.run(|client| async move {
        state::check_fresh(&client, "which replicas need healing").await?;
        let response = client.retry(|| async { client.any().await?.control(&request).await }).await;
        response.map_err(|error| CliError::call("cannot read the status of healing", &error))
    })?;
    output.print(&status, render)
}

fn render(status: &HealingStatus) -> String {
    let mut lines = vec![policy_line(status), String::new(), nodes_table(status)];
    if !status.moves.is_empty() {
        lines.push(moves_table(&status.moves));
    }
    lines.push(summary_line(status));
    for blocked in &status.obstacles {
        let partitions = count(blocked.partitions, "partition", "partitions");
        lines.push(format!("{} ({partitions}): {}", blocked.obstacle.name(), blocked.obstacle));
    }
    lines.extend(status.warnings.iter().map(|warning| format!("racks: {warning}")));
    lines.extend(status.voter_change.iter().map(|change| format!("voters: {change}")));
    lines.join("\n") + "\n"
}

fn policy_line(status: &HealingStatus) -> String {
    const SWITCH_ON: &str = "`highwater config set highwater.healing=on` switches it on";
    match status.mode {
        HealingMode::On => format!(
            "healing is on: it replaces a node that is down for {}, at {}/s on each node",
            duration(status.delay_ms),
            bytes(status.bytes_per_second)
        ),
        HealingMode::Advise => format!("healing only advises, and starts no move; {SWITCH_ON}"),
        HealingMode::Off => format!("healing is off; {SWITCH_ON}"),
    }
}

fn summary_line(status: &HealingStatus) -> String {
    let MoveTotals { running, planned, blocked, bytes_left } = status.totals;
    let moves = status.totals.moves();
    let mut line = status.without.map_or_else(String::new, |id| format!("without node {id}: "));
    if moves == 0 {
        return line + "no move is planned";
    }
    line +=
        &format!("{running} running, {planned} planned, {blocked} blocked; {} to copy", bytes(bytes_left));
    if status.without.is_some() && blocked == 0 {
        line += "; everything would fit";
    }
    if (status.moves.len() as u64) < moves {
        line += &format!("; {} of {moves} moves are listed", status.moves.len());
    }
    line
}

fn nodes_table(status: &HealingStatus) -> String {
    let mut rows = table(["NODE", "REPLICAS", "DISK AFTERWARDS", "STATE"]);
    align_right(&mut rows, &[0, 1, 2]);
    for node in &status.nodes {
        let disk =
            node.disk_percent_after.map_or_else(|| UNKNOWN.to_owned(), |percent| format!("{percent}%"));
        rows.add_row([node.id.to_string(), node.replicas.to_string(), disk, node_state(status, node)]);
    }
    text(&rows)
}

fn node_state(status: &HealingStatus, node: &NodeStatus) -> String {
    if status.without == Some(node.id) {
        return "assumed lost".to_owned();
    }
    let Some(down_ms) = node.down_ms else {
        return if node.is_drained { "drained" } else { "up" }.to_owned();
    };
    let down = format!("down for {}", duration(down_ms));
    if node.is_drained {
        format!("drained, {down}")
    } else if down_ms < status.delay_ms {
        format!("{down}, counts as lost in {}", duration(status.delay_ms - down_ms))
    } else {
        format!("{down}, lost")
    }
}

fn moves_table(moves: &[MoveStatus]) -> String {
    let ids =
        |brokers: &[BrokerId]| super::partitions::ids(&Vec::from_iter(brokers.iter().map(|broker| broker.0)));
    let mut rows = table(["PARTITION", "REASON", "FROM", "TO", "LEFT", "STATE"]);
    for listed in moves {
        let left = match listed.bytes_left.zip(listed.seconds_left) {
            Some((size, seconds)) => format!("{}, {}", bytes(size), duration(seconds.saturating_mul(1000))),
            None => UNKNOWN.to_owned(),
        };
        let state = match listed.obstacle {
            Some(obstacle) => format!("{}: {}", listed.state, obstacle.name()),
            None => listed.state.to_string(),
        };
        let partition = format!("{}-{}", listed.topic, listed.partition);
        rows.add_row([partition, listed.reason.to_string(), ids(&listed.from), ids(&listed.to), left, state]);
    }
    text(&rows)
}

fn duration(ms: u64) -> String {
    span(i64::try_from(ms).unwrap_or(i64::MAX))
}

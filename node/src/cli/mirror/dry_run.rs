//! `--dry-run` of the mirror commands that otherwise act at once.

use super::{controller, lines};
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::note;
use highwater_mirror::message::{DryRunRequest, MirrorControlReply, MirrorControlRequest, MirrorScope};
use highwater_operations::CliError;
use serde::Serialize;

pub(super) const NOTHING_CHANGED: &str = "nothing has changed, because of --dry-run";

#[derive(Serialize)]
struct DryRunReport<'a> {
    mirror: &'a str,
    dry_run: bool,
    notes: Vec<String>,
}

/// Has the controller check the command `verb`, and prints what it would do.
pub(super) fn run(
    connect: &ConnectArgs,
    verb: &str,
    scope: &MirrorScope,
    request: fn(MirrorScope) -> DryRunRequest,
    output: Output,
) -> Result<(), CliError> {
    let command = &MirrorControlRequest::DryRun(request(scope.clone()));
    let reply =
        connect.run(|client| async move { controller::send_scoped(&client, verb, scope, command).await })?;
    print(&scope.mirror, reply, output)
}

/// Prints the controller's reply to a dry run.
pub(super) fn print(mirror: &str, reply: MirrorControlReply, output: Output) -> Result<(), CliError> {
    let report = DryRunReport { mirror, dry_run: true, notes: controller::notes(reply)? };
    output.print(&report, |report| lines(&report.notes))?;
    note(NOTHING_CHANGED);
    Ok(())
}

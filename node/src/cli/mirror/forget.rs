//! `highwater mirror forget`

use super::{controller, lines};
use clap::Args;
use highwater_cli_common::Output;
use highwater_cli_common::connect::ConnectArgs;
use highwater_mirror::message::MirrorControlRequest;
use highwater_report::CliError;
use serde::Serialize;

/// Flags of `highwater mirror forget`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror forget MkU3OEVBNTcwNTJENDM2Qk

The next mirror of that source starts like the first one: it also copies ACLs that you have deleted here.")]
pub(in crate::cli) struct ForgetArgs {
    /// Cluster id of the source
    cluster_id: String,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct ForgottenSource {
    cluster_id: String,
    notes: Vec<String>,
}

/// Deletes the history of a source cluster.
pub(super) fn run(args: &ForgetArgs, output: Output) -> Result<(), CliError> {
    args.connect.run(|client| async move {
        let command = MirrorControlRequest::Forget { cluster_id: args.cluster_id.clone() };
        let notes = controller::notes(controller::ask(&client, &command).await?)?;
        output.print(&ForgottenSource { cluster_id: args.cluster_id.clone(), notes }, |it| lines(&it.notes))
    })
}

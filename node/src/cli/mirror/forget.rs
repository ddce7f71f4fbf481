//! `highwater mirror forget`

use super::{controller, lines};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_mirror::message::MirrorControlRequest;
use highwater_mirror::saved_offsets::STILL_IN_EFFECT_PREFIX;
use highwater_operations::CliError;
use serde::Serialize;

/// Flags of `highwater mirror forget`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror forget MkU3OEVBNTcwNTJENDM2Qk
      shows what would be forgotten
  highwater mirror forget MkU3OEVBNTcwNTJENDM2Qk --execute
  highwater mirror forget MkU3OEVBNTcwNTJENDM2Qk --group billing --execute

This cluster keeps a history of what its mirrors have copied from each source. When you delete a copied topic, the \
cluster also saves the groups' offsets in that history. It restores those offsets if a mirror copies the topic again.

Without --group, --settings, --registry or --acl-exclusions, the command clears the source's history, including all saved offsets. A later mirror may then copy \
ACLs that you had deleted or excluded. Most copied ACLs do stay in the history, so that a later mirror can revoke \
them.")]
pub(in crate::cli) struct ForgetArgs {
    /// Cluster id of the source
    #[arg(allow_hyphen_values = true)]
    cluster_id: String,
    /// Clear only this group's offsets from the history that this cluster keeps about the source cluster. You can do
    /// this even while mirrors of that source exist
    #[arg(long)]
    group: Option<String>,
    /// Clear only the settings that were saved from a deleted copy of this topic. You can do this even while mirrors of
    /// that source exist
    #[arg(long, value_name = "TOPIC", conflicts_with_all = ["group", "registry"])]
    settings: Option<String>,
    /// Clear only the record of which schema registry belongs to the source, so that `mirror create --schemas` accepts
    /// another one. You can do this even while mirrors of that source exist
    #[arg(long, conflicts_with = "group")]
    registry: bool,
    /// End only the --exclude-acls patterns of deleted mirrors, so that a mirror can copy the grants that they match. You
    /// can do this even while mirrors of that source exist
    #[arg(long, conflicts_with_all = ["group", "settings", "registry"])]
    acl_exclusions: bool,
    /// Clear the history of what was copied from the source. Without this flag, the command only shows what clearing
    /// the history would change
    #[arg(long, conflicts_with = "dry_run")]
    execute: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct ForgottenSource {
    cluster_id: String,
    group: Option<String>,
    settings: Option<String>,
    registry: bool,
    acl_exclusions: bool,
    dry_run: bool,
    notes: Vec<String>,
}

/// Deletes the history of a source cluster.
pub(super) fn run(args: &ForgetArgs, output: Output) -> Result<(), CliError> {
    args.connect.run(|client| async move {
        let cluster_id = args.cluster_id.clone();
        let execute = args.execute;
        let command = match (args.group.clone(), args.settings.clone()) {
            (Some(group), _) => MirrorControlRequest::ForgetGroup { cluster_id, group, execute },
            (_, Some(topic)) => MirrorControlRequest::ForgetSettings { cluster_id, topic, execute },
            _ if args.registry => MirrorControlRequest::ForgetRegistry { cluster_id, execute },
            _ if args.acl_exclusions => MirrorControlRequest::ForgetAclExclusions { cluster_id, execute },
            _ => MirrorControlRequest::Forget { cluster_id, execute },
        };
        let mut notes = controller::notes(controller::send(&client, &command).await?)?;
        let remainder = notes.pop_if(|note| note.starts_with(STILL_IN_EFFECT_PREFIX));
        output.print(
            &ForgottenSource {
                cluster_id: args.cluster_id.clone(),
                group: args.group.clone(),
                settings: args.settings.clone(),
                registry: args.registry,
                acl_exclusions: args.acl_exclusions,
                dry_run: args.dry_run.is_set() || !args.execute,
                notes,
            },
            human,
        )?;
        remainder.map_or(Ok(()), |remainder| Err(CliError::new(remainder)))
    })
}

fn human(source: &ForgottenSource) -> String {
    let outcome = if source.dry_run { "would be forgotten; --execute does it" } else { "forgotten" };
    let part = match (&source.group, &source.settings) {
        (Some(id), _) => format!("saved offsets of group {id} from "),
        (_, Some(topic)) => format!("saved settings of topic {topic} from "),
        _ if source.registry => "schema registry of ".to_owned(),
        _ if source.acl_exclusions => "ACL exclusions of deleted mirrors of ".to_owned(),
        _ => String::new(),
    };
    format!("{part}source {} {outcome}\n{}", source.cluster_id, lines(&source.notes))
}

//! `highwater group reset-offsets`

use super::targets::{Target, TargetArgs};
use super::{move_share, offsets_file};
use clap::{ArgGroup, Args};
use highwater_cli_common::Output;
use highwater_cli_common::connect::ConnectArgs;
use highwater_cli_common::output::{align_right, note, table, text};
use highwater_core::ids::PartitionIndex;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_report::CliError;
use highwater_report::client::Client;
use highwater_report::groups::commit::commit;
use highwater_report::groups::committed::{self, DEAD, EMPTY};
use highwater_report::groups::share;
use highwater_report::offsets::{Place, Scope};
use serde::Serialize;

/// Flags of `highwater group reset-offsets`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("target").required(true)), group(ArgGroup::new("scope").required(true)))]
#[command(after_help = "Examples:
  highwater group reset-offsets billing --topic orders --to-earliest
      shows what would change, and changes nothing
  highwater group reset-offsets billing --topic orders --to-earliest --execute
  highwater group reset-offsets billing --topic orders:0,2 --shift-by -100 --execute
  highwater group reset-offsets billing --all-topics --to-datetime 2026-11-22T19:30:00Z --execute
  highwater group reset-offsets billing --all-topics --by-duration 1h --execute
  highwater group reset-offsets billing --all-topics --to-current --export > offsets.csv
      keeps the present offsets in a file
  highwater group reset-offsets billing --from-file offsets.csv --execute
  highwater group reset-offsets mailers --share --topic orders --to-earliest --execute
      lets a share group that is not there yet begin with the first record

The group must have no members. An offset outside of the log becomes the nearest offset in the log. A share group gets \
every record from its new offset on, those that it has done already included.")]
pub(in crate::cli) struct ResetArgs {
    /// Name of the group
    group: String,
    /// Move the offsets of this topic, or of some of its partitions; may be repeated
    #[arg(long = "topic", value_name = "TOPIC[:N,N]", group = "scope", value_parser = Scope::parse)]
    topics: Vec<Scope>,
    /// Move all offsets of the group
    #[arg(long, group = "scope")]
    all_topics: bool,
    #[command(flatten)]
    target: TargetArgs,
    /// Make it a share group, if there is no group of this name yet
    #[arg(long)]
    share: bool,
    /// Only print the new offsets, as lines for --from-file
    #[arg(long, conflicts_with = "execute")]
    export: bool,
    /// Only show what would change; this is the default
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Move the offsets
    #[arg(long)]
    execute: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Reset {
    group: String,
    /// False if this only shows what would change.
    executed: bool,
    partitions: Vec<ResetPartition>,
    #[serde(skip)]
    kind: Kind,
    /// What is not as it was asked for; JSON tells it in its fields.
    #[serde(skip)]
    notes: Vec<String>,
}

#[derive(Serialize)]
struct ResetPartition {
    topic: String,
    partition: i32,
    /// Where a share group has done everything below; `null` if nothing was committed.
    committed_offset: Option<i64>,
    new_offset: i64,
    /// What was asked for, if the log does not have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    outside_offset: Option<i64>,
}

/// What a group's offset is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The next record that a consumer reads.
    Consumer,
    /// The first record that is not done.
    Share,
}

/// Shows the new offsets, and moves the group with `--execute`.
pub(super) fn run(args: &ResetArgs, output: Output) -> Result<(), CliError> {
    let reset = args.connect.run(|cluster| async move { reset(args, &cluster).await })?;
    output.print(&reset, if args.export { lines } else { human })?;
    if output.is_json() {
        return Ok(());
    }
    for told in &reset.notes {
        note(told);
    }
    if !reset.executed && !args.export {
        note("no offset has moved yet; --execute moves them");
    }
    Ok(())
}

async fn reset(args: &ResetArgs, cluster: &Client) -> Result<Reset, CliError> {
    let group = &args.group;
    let listed = args.target.from_file.as_ref().map(|path| offsets_file::read(path, group)).transpose()?;
    let listed = listed.unwrap_or_default();
    let (kind, committed) = present(args, cluster).await?;
    let places = scope(args, cluster, &committed, &listed).await?;
    let targets = args.target.of(cluster, &places, &committed, &listed).await?;
    if args.execute {
        let offsets = targets.iter().map(|(place, target)| (place.clone(), target.offset));
        match kind {
            Kind::Share => move_share::move_to(cluster, group, &offsets.collect()).await?,
            Kind::Consumer => {
                let positions = offsets.map(|(place, offset)| (place, (offset, String::new())));
                commit(cluster, group, &positions.collect()).await?;
            }
        }
    }
    let notes = args.target.notes(&targets);
    let partition = |(place, target): (Place, Target)| ResetPartition {
        committed_offset: committed.get(&place).copied(),
        partition: place.partition.0,
        topic: place.topic,
        new_offset: target.offset,
        outside_offset: target.outside,
    };
    let partitions = targets.into_iter().map(partition).collect();
    Ok(Reset { group: group.clone(), executed: args.execute, partitions, kind, notes })
}

/// Where the group is now. Fails if it has members, who would go on where they are.
async fn present(args: &ResetArgs, cluster: &Client) -> Result<(Kind, SortedMap<Place, i64>), CliError> {
    let group = &args.group;
    let mut state = committed::describe(cluster, group).await?.group_state;
    let mut committed = committed::offsets(cluster, group).await?;
    let mut kind = Kind::Consumer;
    if state == DEAD && committed.is_empty() {
        let shared = share::describe(cluster, group).await?;
        if shared.is_some() || args.share {
            kind = Kind::Share;
        }
        if let Some(shared) = shared {
            let progress = share::progress(cluster, group).await?;
            committed = progress.into_iter().map(|(place, progress)| (place, progress.start)).collect();
            state = shared.group_state;
        }
    } else if args.share {
        return Err(CliError::usage(format!("--share: group {group} exists already, and is no share group")));
    }
    if state == EMPTY || state == DEAD {
        return Ok((kind, committed));
    }
    Err(CliError::new(format!(
        "group {group} is {state}: its members would go on where they are\n  stop its consumers first; \
         `highwater group describe {group}` shows them"
    )))
}

/// The partitions that are meant.
async fn scope(
    args: &ResetArgs,
    cluster: &Client,
    committed: &SortedMap<Place, i64>,
    listed: &SortedMap<Place, i64>,
) -> Result<Vec<Place>, CliError> {
    if args.all_topics {
        if committed.is_empty() {
            let group = &args.group;
            return Err(CliError::new(format!(
                "group {group} has committed nothing; name topics with --topic"
            )));
        }
        return Ok(committed.keys().cloned().collect());
    }
    let listed = listed.keys();
    let listed =
        listed.map(|place| Scope { topic: place.topic.clone(), partitions: vec![place.partition.0] });
    let mut places = SortedSet::new();
    for Scope { topic: name, partitions } in args.topics.iter().cloned().chain(listed) {
        let name = &name;
        let failed = |error| CliError::call(format!("topic {name}"), &error);
        cluster.refresh(Some(&[name])).await.map_err(failed)?;
        let topic = cluster.topic(name).await.map_err(failed)?;
        if let Some(unknown) =
            partitions.iter().find(|&&p| !topic.partitions.contains_key(&PartitionIndex(p)))
        {
            let last = topic.partitions.len() - 1;
            return Err(CliError::usage(format!(
                "topic {name} has no partition {unknown}, only 0 to {last}"
            )));
        }
        let all = topic.partitions.keys().map(|index| index.0);
        let wanted = all.filter(|index| partitions.is_empty() || partitions.contains(index));
        places.extend(wanted.map(|index| Place::new(name, index)));
    }
    Ok(places.into_iter().collect())
}

/// As `--from-file` reads them, and Kafka's own tool writes them.
fn lines(reset: &Reset) -> String {
    let line = |p: &ResetPartition| format!("{},{},{}\n", p.topic, p.partition, p.new_offset);
    reset.partitions.iter().map(line).collect()
}

fn human(reset: &Reset) -> String {
    let before = match reset.kind {
        Kind::Consumer => "COMMITTED",
        Kind::Share => "START OFFSET",
    };
    let mut table = table(["TOPIC", "PARTITION", before, "NEW", "BY"]);
    align_right(&mut table, &[1, 2, 3, 4]);
    for p in &reset.partitions {
        let committed = p.committed_offset.map_or_else(|| "-".to_owned(), |n| n.to_string());
        let by = p.committed_offset.map_or_else(|| "-".to_owned(), |n| format!("{:+}", p.new_offset - n));
        table.add_row([p.topic.clone(), p.partition.to_string(), committed, p.new_offset.to_string(), by]);
    }
    text(&table)
}

//! Compares the offsets of groups. They are copied now and then while readers go on, so a difference has to last.

use super::batches::Pair;
use super::{Both, Verified};
use crate::cli::mirror::controller;
use crate::cli::mirror::reading::place;
use highwater_cli_common::output::note;
use highwater_cli_common::waiting::Rarely;
use highwater_core::client::producer::Lane;
use highwater_core::ids::Offset;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::catalog::Selection;
use highwater_mirror::message::Scope;
use highwater_mirror_link::source::Source;
use highwater_report::CliError;
use highwater_report::client::Client;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A controller needs 20 seconds and a round to notice that a group has moved here.
const PATIENCE_MIN: Duration = Duration::from_secs(22);
const PATIENCE_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(300);

/// Offsets by group and partition.
type Offsets = SortedMap<(String, Lane), Offset>;

async fn read(
    cluster: &Source,
    selection: &Selection,
    side: &str,
) -> Result<(Offsets, Vec<String>), CliError> {
    let read = cluster.groups(selection, false).await;
    let (groups, failures) =
        read.map_err(|why| CliError::new(format!("the groups {side} cannot be read: {why}")))?;
    let mut offsets = Offsets::new();
    for group in groups {
        for it in group.offsets {
            offsets.insert(
                (group.id.clone(), Lane { topic: it.topic.into(), partition: it.partition }),
                it.offset,
            );
        }
    }
    let failures = failures.into_iter().map(|why| format!("some groups {side} cannot be compared: {why}"));
    Ok((offsets, failures.collect()))
}

pub(super) async fn compare(
    client: &Client,
    both: &Both,
    scope: &Scope,
    pairs: &[Pair],
    verified: &mut Verified,
) -> Result<(), CliError> {
    let followed = pairs.iter().filter(|pair| pair.has_group_offsets);
    let ends = SortedMap::from_iter(followed.map(|pair| (&pair.lane, pair.to)));
    let mut status = controller::status(client, "verify", scope).await?;
    let selection = Selection::of(&status.mirror).map_err(CliError::new)?;
    let interval = Duration::from_millis(status.mirror.interval_ms.into());
    let patience = (PATIENCE_MIN + 2 * interval).min(PATIENCE_MAX);

    let (mut open, _) = read(&both.theirs, &selection, "at the source").await?;
    open.retain(|(_, lane), _| ends.contains_key(lane));
    let mut groups = SortedSet::from_iter(open.keys().map(|(group, _)| group.clone()));
    let begun = Instant::now();
    let mut rarely = Rarely::new();
    loop {
        let (ours, our_failures) = read(&both.ours, &selection, "here").await?;
        let (theirs, their_failures) = read(&both.theirs, &selection, "at the source").await?;
        let moved = SortedSet::from_iter(&status.moved_groups);
        groups.retain(|group| !moved.contains(group));
        open.retain(|key, first| {
            let latest = theirs.get(key).copied().unwrap_or(*first);
            let end = ends.get(&key.1).copied().unwrap_or(*first);
            !moved.contains(&key.0)
                && !ours.get(key).is_some_and(|ours| follows(*ours, [*first, latest], end))
        });
        let is_resting = status.mirror.is_paused || status.trouble.is_some();
        if open.is_empty() || is_resting || begun.elapsed() >= patience {
            verified.differences.extend(our_failures.into_iter().chain(their_failures));
            verified.differences.extend(open.iter().map(|(key, first)| {
                let here = ours.get(key).map_or_else(|| "none".to_owned(), ToString::to_string);
                let there = theirs.get(key).unwrap_or(first);
                format!(
                    "group {} in {}: its offset is {there} at the source, and {here} here",
                    key.0,
                    place(&key.1)
                )
            }));
            verified.groups = groups.into_iter().collect();
            verified.moved_groups = status.moved_groups;
            return Ok(());
        }
        if rarely.is_due(begun.elapsed()) {
            let seconds = patience.as_secs();
            note(format!("waiting up to {seconds} s for {} offsets of groups to be copied", open.len()));
        }
        sleep(PAUSE.max(begun.elapsed() / 10)).await;
        status = controller::status(client, "verify", scope).await?;
    }
}

/// Whether our offset lies between two readings of the source's, or is held back to a copy that ended at `end`.
fn follows(ours: Offset, [first, latest]: [Offset; 2], end: Offset) -> bool {
    (first.min(latest).min(end)..=first.max(latest)).contains(&ours)
}

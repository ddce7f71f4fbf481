//! The last lines of a sweep: its failed seeds by their verdicts, and what to do about each.

use super::verdict::{Verdict, quoted};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::words::plain;
use highwater_test::timeline::{Cause, Diagnosis};
use std::fmt;

const SEEDS_SHOWN: usize = 10;

pub(super) fn write_groups<'a>(
    f: &mut fmt::Formatter<'_>,
    failures: impl Iterator<Item = &'a Verdict>,
) -> fmt::Result {
    let mut groups = SortedMap::<_, Vec<_>>::new();
    for failure in failures {
        if let Some(it) = &failure.diagnosis {
            groups.entry((it.cause, &it.client)).or_default().push(failure);
        }
    }
    for ((cause, client), failures) in groups {
        let summary = Diagnosis { cause, client: client.clone(), ..Diagnosis::default() };
        writeln!(f, "\n{}: {}.", seeds(&failures), plain(&summary.to_string()))?;
        writeln!(f, "  {}", next_step(cause, failures[0]))?;
        let spare: SortedSet<_> =
            failures.iter().flat_map(|it| &it.diagnosis).flat_map(|it| &it.spare).collect();
        if !spare.is_empty() {
            writeln!(f, "  {}", how_to_spare(spare))?;
        }
    }
    Ok(())
}

pub(super) fn how_to_spare<'a>(selectors: impl IntoIterator<Item = &'a String>) -> String {
    let flags: String = selectors.into_iter().map(|it| format!(" --spare {}", quoted(it))).collect();
    format!(
        "A fault seems to have hit the test's own producer or consumer. If so, sweep with{}",
        plain(&flags)
    )
}

/// Such as `Seeds 3, 8`.
fn seeds(failures: &[&Verdict]) -> String {
    let seeds: SortedSet<_> = failures.iter().filter_map(|failure| failure.seed).collect();
    let shown = seeds.iter().take(SEEDS_SHOWN).map(u64::to_string).collect::<Vec<_>>().join(", ");
    match seeds.len() {
        1 => format!("Seed {shown}"),
        count if count > SEEDS_SHOWN => format!("Seeds {shown} and {} more", count - SEEDS_SHOWN),
        _ => format!("Seeds {shown}"),
    }
}

fn next_step(cause: Cause, example: &Verdict) -> String {
    let timeline = example.timeline.as_deref().unwrap_or("the timeline");
    let output = example.output.as_deref().unwrap_or("the command's output");
    match cause {
        Cause::GaveUp => {
            "Let the test wait longer, and let its clients retry and flush: a fault lasts up to 3 s, and a client may need 10 s more."
                .to_owned()
        }
        Cause::ClientLimit => format!("Change the client's setting that {timeline} names."),
        Cause::NoFinding => format!("The brokers saw nothing wrong. Read {output}. If the test has timed out, let it wait longer."),
        _ if example.replay.is_none() => format!("Follow the hint in {timeline}."),
        _ => format!("Follow the hint in {timeline}, and check your fix with the seed's \"Again\" command."),
    }
}

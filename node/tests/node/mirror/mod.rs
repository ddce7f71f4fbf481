//! `highwater mirror` between two real clusters.

mod access;
mod dry_runs;
mod harness;
mod leftovers;
mod moving;
mod second_attempts;
mod stops;
mod tiering;
mod verdicts;
mod waves;

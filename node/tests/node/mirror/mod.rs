//! `highwater mirror` between two real clusters.

mod access;
mod access_leftovers;
mod clones;
mod damaged_sources;
mod decisions;
mod deletion;
mod dry_runs;
mod harness;
mod later_stages;
mod leftovers;
mod local_clients;
mod open_targets;
mod orphans;
mod producer_blocks;
mod promotion;
mod rehearsals;
mod resets;
mod second_attempts;
mod siblings;
mod stale_offsets;
mod stopped_partitions;
mod tiering;
mod unread_records;
mod verification;
mod waves;

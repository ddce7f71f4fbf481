//! `highwater mirror` between two real clusters.

mod access;
mod harness;
mod moving;
mod second_attempts;
mod stops;
mod tiering;
mod verdicts;
mod waves;

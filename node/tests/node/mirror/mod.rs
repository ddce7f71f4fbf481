//! `highwater mirror` between two real clusters.

mod access;
mod harness;
mod moving;
mod stops;
mod tiering;
mod verdicts;
mod waves;

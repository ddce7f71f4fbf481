//! `highwater-sim`, the command-line program of the direct driver, the simulator that steps all state machines
//! from one event loop. `highwater sim run` starts it.
//!
//! | exit code | meaning |
//! | --- | --- |
//! | 0 | success |
//! | 1 | an error outside the simulation |
//! | 2 | invalid usage |
//! | 10 | an oracle reported a safety violation |
//! | 11 | the cluster did not recover after the faults ended (a liveness violation) |
//! | 12 | an assertion in a state machine failed |
//!
//! With several runs, the most severe verdict determines the exit code.

mod cli;

use clap::Parser;
use std::process::ExitCode;

fn main() -> ExitCode {
    cli::run(&cli::Cli::parse())
}

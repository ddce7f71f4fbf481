//! Makes `cargo test --workspace` run the simulation too: a test here calls `cargo sim`, shows its output and
//! counts the tests that ran.
//!
//! The simulation needs `--cfg madsim` for the entire dependency tree. Stable Cargo supports that only through
//! a configuration file and a second build in its own target directory.
#![cfg(not(madsim))]

use std::io::{BufRead, BufReader, Read, Write, stderr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

#[test]
fn ordinary_build_runs_a_seed_but_cannot_disable_guards() {
    let run = |args: [&str; 2]| {
        Command::new(env!("CARGO_BIN_EXE_highwater-sim"))
            .arg("run")
            .args(args)
            .output()
            .expect("the simulator starts")
    };
    assert_eq!(run(["--seed", "100"]).status.code(), Some(0));
    let removed = run(["--removed", "FollowerKeepsTail"]);
    assert_eq!(removed.status.code(), Some(1));
    let message = String::from_utf8_lossy(&removed.stderr).into_owned();
    assert!(
        message.contains(".cargo/sim.toml"),
        "the error explains how to get a build that can disable guards: {message}"
    );
}

#[test]
fn the_simulation_passes_and_is_not_empty() {
    assert!(
        std::env::var_os("HIGHWATER_SIM").is_none(),
        "`cargo sim` was built without `--cfg madsim`: an exported RUSTFLAGS or CARGO_ENCODED_RUSTFLAGS \
         replaces the flags of .cargo/sim.toml; unset it"
    );
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("sim/ is in the workspace");
    let mut cargo = without_package_variables(Command::new(env!("CARGO")))
        .current_dir(root)
        .args(["sim", "--", "--test-threads=2"])
        .env_remove("RUSTFLAGS")
        .env_remove("CARGO_ENCODED_RUSTFLAGS")
        .env_remove("CARGO_TARGET_DIR")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("cargo starts: it is running this test");
    let (results, progress) = (cargo.stdout.take(), cargo.stderr.take());
    let progress = thread::spawn(|| echo_and_collect(progress.expect("it is piped")));
    let results = echo_and_collect(results.expect("it is piped"));
    let progress = progress.join().expect("reading does not panic");
    let status = cargo.wait().expect("it can be waited for");
    assert!(status.success(), "cargo sim failed\n{results}\n{progress}");
    let ran: u64 = results.lines().filter_map(passed_count).sum();
    assert!(ran > 0, "cargo sim ran no test: the simulation was compiled out\n{results}\n{progress}");
}

/// Removes the environment variables with which Cargo describes this package to its tests. The build script of
/// `ring` watches these variables, so leaving them set would rebuild everything that a plain `cargo sim` has
/// built on top of `ring`.
fn without_package_variables(mut command: Command) -> Command {
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"].iter().any(|prefix| text.starts_with(prefix)) {
            command.env_remove(&name);
        }
    }
    command
}

/// Collects a child process's output and echoes each line to stderr immediately. Building and running the
/// simulation takes minutes, and the test runner would capture `eprintln!` output until the end.
fn echo_and_collect(output: impl Read) -> String {
    let mut collected = String::new();
    for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line) + "\n";
        // Ignore write errors, because stderr may be closed.
        let _ = stderr().write_all(line.as_bytes());
        collected += &line;
    }
    collected
}

/// Parses the number of passed tests from libtest's summary line of a successful run. Returns `None` for any
/// other line.
fn passed_count(line: &str) -> Option<u64> {
    let counts = line.strip_prefix("test result: ok. ")?;
    counts.split_once(" passed")?.0.parse().ok()
}

//! The `coverage` command: builds the simulators with LLVM's source-based coverage, runs a seed sweep, and
//! lists the code that no seed reached.
//!
//! The libraries are built without `cfg(test)`, so their tests are neither run nor counted.

mod report;
pub(crate) mod wrapper;

use crate::cargo::{BuildOutput, capture_stdout};
use crate::error::{Error, IoResultExt, Result};
use crate::parallel::in_parallel;
use crate::sweep::{self, SimulatorBinaries, SweepOptions, TestJob, files_below};
use clap::Args;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The source directories whose coverage is measured, relative to the workspace root.
const SOURCES: [&str; 5] =
    ["core/src", "core/tier/src", "core/mirror/src", "node/mirror/src", "node/broker/src"];

#[derive(Debug, Args)]
pub(crate) struct CoverageOptions {
    #[command(flatten)]
    sweep: SweepOptions,
}

pub(crate) fn run(root: &Path, options: &CoverageOptions) -> Result<()> {
    // Look for the tools first, because the build takes minutes.
    let llvm_profdata = llvm_tool("llvm-profdata")?;
    let llvm_cov = llvm_tool("llvm-cov")?;

    let work_dir = root.join("target/coverage");
    if work_dir.exists() {
        fs::remove_dir_all(&work_dir).with_path(&work_dir)?;
    }
    fs::create_dir_all(&work_dir).with_path(&work_dir)?;
    let mut cargo = sweep::build_command(root);
    cargo
        .env("RUSTC_WRAPPER", std::env::current_exe().with_path("this program")?)
        .env(wrapper::WRAPPER_ENV_VAR, "1");
    let simulators =
        SimulatorBinaries::copy_to_work_dir(&BuildOutput::run(&mut cargo)?.executables()?, root, &work_dir)?;

    let jobs: Vec<_> =
        simulators.jobs(&options.sweep, root, &work_dir)?.into_iter().flat_map(|(_, jobs)| jobs).collect();
    let failed = run_sweep(&jobs, options.sweep.jobs.into(), &work_dir)?;
    let profile = work_dir.join("sweep.profdata");
    let raw_profiles = files_below(&work_dir, "profraw")?;
    capture_stdout(Command::new(llvm_profdata).arg("merge").args(raw_profiles).arg("-o").arg(&profile))?;

    let export = |format: &str| {
        let mut command = Command::new(&llvm_cov);
        command.args(["export", "--skip-functions", "--skip-expansions", "--format", format]);
        command.arg("--instr-profile").arg(&profile);
        for simulator in simulators.all() {
            command.arg("--object").arg(&simulator.path);
        }
        capture_stdout(command.arg("--sources").args(SOURCES.map(|folder| root.join(folder))))
    };
    let files = report::parse_exports(root, &export("lcov")?, &export("text")?)?;
    print!("{}", report::format_unreached_by_module(root, &files)?);
    print!("{}", report::format_table(&files));
    println!("{} runs", jobs.len());
    if failed.is_empty() {
        return Ok(());
    }
    Err(Error::Failed { program: "a part of the sweep".to_owned(), output: failed.join("\n") })
}

/// Runs the simulator seeds and scenarios in `jobs`, `threads` at a time, and returns the names of those that
/// failed unexpectedly. Their raw coverage profiles are written to `work_dir`.
fn run_sweep(jobs: &[TestJob], threads: usize, work_dir: &Path) -> Result<Vec<String>> {
    let numbered: Vec<_> = jobs.iter().enumerate().collect();
    let failures = in_parallel(threads, &numbered, |(index, job)| {
        if index % 20 == 0 {
            eprintln!("run {} of {}: {}", index + 1, jobs.len(), job.name);
        }
        // With `%m` in the file name, all processes of one executable merge their counters into one file. They
        // lock the file while they do so.
        let output = job.command().env("LLVM_PROFILE_FILE", work_dir.join("%m.profraw")).output();
        let has_passed = output.with_path(&job.program)?.status.success();
        Ok((!has_passed && !job.has_known_failure).then(|| job.name.clone()))
    })?;
    Ok(failures.into_iter().flatten().collect())
}

/// Finds an LLVM tool with the same major version as rustc's LLVM, because the profile format changes between
/// versions.
fn llvm_tool(tool: &'static str) -> Result<PathBuf> {
    let version_output = capture_stdout(Command::new("rustc").arg("-vV"))?;
    let version =
        version_output.lines().find_map(|line| line.strip_prefix("LLVM version: ")?.split('.').next());
    let version = version.ok_or_else(|| Error::malformed("`rustc -vV`", "it names no version of LLVM"))?;
    let libraries = capture_stdout(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let rustup_tool = Path::new(libraries.trim()).with_file_name("bin").join(tool);
    let has_matching_version = |program: &PathBuf| {
        let version_output = capture_stdout(Command::new(program).args(["show", "--version"]));
        version_output.is_ok_and(|version_output| version_output.contains(&format!("version {version}.")))
    };
    let found =
        [rustup_tool, format!("{tool}-{version}").into(), tool.into()].into_iter().find(has_matching_version);
    found.ok_or_else(|| Error::LlvmMissing { tool, version: version.to_owned() })
}

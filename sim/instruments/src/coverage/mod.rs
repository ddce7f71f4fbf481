//! The `coverage` command: builds the simulators with LLVM's source-based coverage, runs a seed sweep, and
//! lists the code that no seed reached.
//!
//! The libraries are built without `cfg(test)`, so their tests are neither run nor counted.

mod report;
pub(crate) mod wrapper;

use crate::cargo::{Build, output_of};
use crate::error::{At, Error, Result};
use crate::sweep::{self, Job, Simulators, Size, files_below};
use clap::Args;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The source directories whose coverage is measured, relative to the workspace root.
const SOURCES: [&str; 3] = ["core/src", crate::TIER_SOURCES, "node/broker/src"];

#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    size: Size,
}

pub(crate) fn run(root: &Path, options: &Options) -> Result<()> {
    // Look for the tools first, because the build takes minutes.
    let llvm_profdata = llvm_tool("llvm-profdata")?;
    let llvm_cov = llvm_tool("llvm-cov")?;

    let work = root.join("target/coverage");
    if work.exists() {
        fs::remove_dir_all(&work).at(&work)?;
    }
    fs::create_dir_all(&work).at(&work)?;
    let mut cargo = sweep::build_command(root);
    cargo.env("RUSTC_WRAPPER", std::env::current_exe().at("this program")?).env(wrapper::VARIABLE, "1");
    let simulators = Simulators::keep(&Build::run(&mut cargo)?.executables()?, root, &work)?;

    let jobs: Vec<_> =
        simulators.jobs(&options.size, root, &work)?.into_iter().flat_map(|(_, jobs)| jobs).collect();
    let failed = run_sweep(&jobs, &work)?;
    let profile = work.join("sweep.profdata");
    let raw_profiles = files_below(&work, "profraw")?;
    output_of(Command::new(llvm_profdata).arg("merge").args(raw_profiles).arg("-o").arg(&profile))?;

    let export = |format: &str| {
        let mut command = Command::new(&llvm_cov);
        command.args(["export", "--skip-functions", "--skip-expansions", "--format", format]);
        command.arg("--instr-profile").arg(&profile);
        for path in simulators.paths() {
            command.arg("--object").arg(path);
        }
        output_of(command.arg("--sources").args(SOURCES.map(|folder| root.join(folder))))
    };
    let files = report::read(root, &export("lcov")?, &export("text")?)?;
    print!("{}", report::list(root, &files)?);
    print!("{}", report::table(&files));
    println!("{} runs", jobs.len());
    if failed.is_empty() {
        return Ok(());
    }
    Err(Error::Failed { program: "a part of the sweep".to_owned(), output: failed.join("\n") })
}

/// Runs the jobs of the seed sweep one at a time, and returns the names of the jobs that failed.
fn run_sweep(jobs: &[Job], work: &Path) -> Result<Vec<String>> {
    let mut failed = Vec::new();
    for (done, job) in jobs.iter().enumerate() {
        if done % 20 == 0 {
            eprintln!("run {} of {}: {}", done + 1, jobs.len(), job.name);
        }
        // With `%m` in the file name, all processes of one executable merge their counters into one file.
        let output = job.command().env("LLVM_PROFILE_FILE", work.join("%m.profraw")).output();
        if !output.at(&job.program)?.status.success() {
            failed.push(job.name.clone());
        }
    }
    Ok(failed)
}

/// Finds an LLVM tool with the same major version as rustc's LLVM, because the profile format changes between
/// versions.
fn llvm_tool(tool: &'static str) -> Result<PathBuf> {
    let about = output_of(Command::new("rustc").arg("-vV"))?;
    let version = about.lines().find_map(|line| line.strip_prefix("LLVM version: ")?.split('.').next());
    let version = version.ok_or_else(|| Error::malformed("`rustc -vV`", "it names no version of LLVM"))?;
    let libraries = output_of(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let of_rustup = Path::new(libraries.trim()).with_file_name("bin").join(tool);
    let is_right = |program: &PathBuf| {
        let about = output_of(Command::new(program).args(["show", "--version"]));
        about.is_ok_and(|about| about.contains(&format!("version {version}.")))
    };
    let found = [of_rustup, format!("{tool}-{version}").into(), tool.into()].into_iter().find(is_right);
    found.ok_or_else(|| Error::LlvmMissing { tool, version: version.to_owned() })
}

//! The `mutants` command (mutation testing): inserts a random sample of mutants into a copy of the source tree,
//! and prints the mutants that no seed or test detects.
//!
//! All mutants are compiled into one build, each guarded by a runtime switch (`switch.rs`). Every seed and
//! test then runs with the mutants that have survived so far (`trial.rs`).

mod changes;
mod journal;
mod sites;
// Only the mutated copy of the tree uses this module. It is compiled here so that the compiler checks it.
#[allow(dead_code)]
mod switch;
mod tree;
mod trial;

use crate::DECISION_MODULES;
use crate::cargo::{self, BuildOutput, Executable, capture_stdout};
use crate::error::{Error, IoResultExt, Result};
use crate::sweep::{self, SimulatorBinaries, SweepOptions, TestJob};
use changes::CommitRange;
use clap::Args;
use journal::ResultJournal;
use sites::Mutant;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;
use tree::SourceTree;
use trial::{MutantDetector, MutantResult, MutationTrial};

#[derive(Debug, Args)]
pub(crate) struct MutantsOptions {
    /// The seed that selects the sample
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// The number of mutants in the sample
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u16).range(..=2000))]
    count: u16,
    /// Choose mutants from these files and folders instead of the modules with decision logic
    #[arg(long, value_name = "PATH,...", value_delimiter = ',')]
    paths: Vec<String>,
    /// Choose mutants only from the functions that these commits changed, even if later commits renamed them
    #[arg(long, value_name = "FROM..TO")]
    changed_in: Option<CommitRange>,
    /// Try only these mutants, given by the names that a report prints
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    only: Vec<String>,
    /// The seconds after which a run with all surviving mutants is stopped, and repeated with fewer mutants
    #[arg(long, default_value_t = 90)]
    seconds: u64,
    /// Run only these test binaries, such as `highwater_core,core`, or `none`
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    tests: Option<Vec<String>>,
    /// Build and run only the ordinary tests of these packages, such as `highwater-schema`
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    packages: Vec<String>,
    /// Use only ordinary tests to detect mutants, and do not build the simulators
    #[arg(long)]
    no_simulators: bool,
    /// Print all mutants from which the sample would be drawn, and stop
    #[arg(long)]
    list: bool,
    /// Stop once the mutants are built
    #[arg(long)]
    build_only: bool,
    #[command(flatten)]
    sweep: SweepOptions,
}

/// A copy of the source tree that contains a sample of mutants and has compiled successfully.
struct MutatedBuild {
    copy_dir: PathBuf,
    /// The mutants (injected bugs) in the copy of the source tree. A mutant's index in this list is the number
    /// that activates it at run time, through `HIGHWATER_MUTANT`.
    sample: Vec<Mutant>,
    /// A hash of the files in the mutated copy of the source tree. It is part of the result journal's file
    /// name, so cached results are reused only for identical sources.
    fingerprint: u64,
    /// The simulators built from the mutated copy of the source tree, or `None` with `--no-simulators`.
    simulators: Option<SimulatorBinaries>,
}

impl MutantsOptions {
    fn paths(&self) -> Vec<String> {
        if self.paths.is_empty() { DECISION_MODULES.map(str::to_owned).into() } else { self.paths.clone() }
    }

    /// Returns the cargo command that builds the `cargo test` binaries in `copy_dir`, the copy of the source
    /// tree that contains the mutants. `--packages` restricts the packages.
    fn test_build_command(&self, copy_dir: &Path) -> Command {
        let mut cargo = cargo::command(copy_dir);
        cargo.args(["test", "--no-run"]).args(self.packages.iter().flat_map(|package| ["-p", package]));
        cargo
    }
}

pub(crate) fn run(root: &Path, options: &MutantsOptions) -> Result<()> {
    let work_dir = root.join("target/mutants");
    fs::create_dir_all(&work_dir).with_path(&work_dir)?;
    let tree = SourceTree::read(root)?;
    let mut candidates = tree.mutants(&options.paths())?;
    if let Some(range) = &options.changed_in {
        range.retain_in_changed_functions(&mut candidates, root, &work_dir, options.sweep.jobs.into())?;
    }
    eprintln!("there are {} mutants to choose from", candidates.len());
    if options.list {
        for mutant in &candidates {
            println!("{}", describe(mutant));
        }
        return Ok(());
    }
    let mutated = build_mutated_copy(&tree, candidates, &work_dir, options)?;
    if options.build_only {
        return Ok(());
    }
    let is_selected = |mutant: &Mutant| options.only.is_empty() || options.only.contains(&mutant.name);
    let selected = mutated.sample.iter().enumerate().filter(|(_, mutant)| is_selected(mutant));
    let trial = MutationTrial {
        journal: ResultJournal::open(&work_dir.join(format!("journal-{:016x}.jsonl", mutated.fingerprint)))?,
        results: Mutex::new(selected.map(|(number, _)| (number, MutantResult::default())).collect()),
        first_run_time_max: Duration::from_secs(options.seconds),
        threads: options.sweep.jobs.into(),
    };
    if let Some(simulators) = &mutated.simulators {
        for (name, jobs) in simulators.jobs(&options.sweep, &mutated.copy_dir, &work_dir)? {
            trial.run_stage(name, MutantDetector::Simulators, &jobs)?;
        }
    }
    let should_run_tests = options.tests.as_ref().is_none_or(|names| names != &["none"]);
    if should_run_tests && !trial.surviving_mutants().is_empty() {
        for binary in test_binaries(&mutated.copy_dir, options)? {
            trial.run_stage(
                &format!("tests of {}", binary.name),
                MutantDetector::Tests,
                &test_jobs(&binary)?,
            )?;
        }
    }
    report(&mutated.sample, &trial);
    Ok(())
}

/// Writes a copy of the tree with the sampled mutants, and builds the simulators from it (the tests, with
/// `--no-simulators`). If a function does not compile, replaces all its mutants with the next candidates.
///
/// A failed attempt costs only a type check of the crate, because the compiler stops before code generation.
fn build_mutated_copy(
    tree: &SourceTree,
    mut candidates: Vec<Mutant>,
    work_dir: &Path,
    options: &MutantsOptions,
) -> Result<MutatedBuild> {
    candidates.sort_by_cached_key(|mutant| sites::hash(format!("{} {}", options.seed, mutant.name).bytes()));
    // Uncompilable mutants are saved, so that a resumed command produces the same copy at once and needs no
    // rebuild.
    let list = work_dir.join("do-not-compile.txt");
    let listed = if list.exists() { fs::read_to_string(&list).with_path(&list)? } else { String::new() };
    let mut uncompilable_names: BTreeSet<String> = listed.lines().map(str::to_owned).collect();
    let copy_dir = work_dir.join("tree");
    // Holds the fingerprint of the copy from which the simulators in `work_dir` were built.
    let stamp = work_dir.join("built.txt");
    loop {
        candidates.retain(|mutant| !uncompilable_names.contains(&mutant.name));
        let sample = sample(&candidates, options)?;
        let fingerprint = tree.write(&copy_dir, &sample)?;
        let fingerprint_hex = format!("{fingerprint:016x}");
        if !options.no_simulators
            && fs::read_to_string(&stamp).is_ok_and(|stamped| stamped == fingerprint_hex)
        {
            return Ok(MutatedBuild {
                simulators: Some(SimulatorBinaries::in_work_dir(&copy_dir, work_dir)),
                copy_dir,
                sample,
                fingerprint,
            });
        }
        eprintln!("building the copy {fingerprint_hex} with {} mutants", sample.len());
        let mut command = if options.no_simulators {
            options.test_build_command(&copy_dir)
        } else {
            sweep::build_command(&copy_dir)
        };
        let build = BuildOutput::run(&mut command)?;
        let has_compile_error = |mutant: &&Mutant| build.has_error_in(&mutant.file, &mutant.function_lines);
        let uncompilable: Vec<_> = sample.iter().filter(has_compile_error).collect();
        if uncompilable.is_empty() && options.no_simulators {
            build.executables()?;
            return Ok(MutatedBuild { copy_dir, sample, fingerprint, simulators: None });
        }
        if uncompilable.is_empty() {
            fs::write(&stamp, "").with_path(&stamp)?;
            let simulators =
                Some(SimulatorBinaries::copy_to_work_dir(&build.executables()?, &copy_dir, work_dir)?);
            fs::write(&stamp, fingerprint_hex).with_path(&stamp)?;
            return Ok(MutatedBuild { copy_dir, sample, fingerprint, simulators });
        }
        for mutant in uncompilable {
            eprintln!("does not compile: {}", describe(mutant));
            uncompilable_names.insert(mutant.name.clone());
        }
        fs::write(&list, uncompilable_names.iter().map(|name| format!("{name}\n")).collect::<String>())
            .with_path(&list)?;
    }
}

/// Returns the mutants to build: the first `--count` candidates, plus the candidates named by `--only`.
fn sample(candidates: &[Mutant], options: &MutantsOptions) -> Result<Vec<Mutant>> {
    let mut sample: Vec<_> = candidates.iter().take(options.count.into()).cloned().collect();
    for name in &options.only {
        let named = candidates.iter().find(|mutant| mutant.name == *name);
        let named = named.ok_or_else(|| Error::UnknownMutant(name.clone()))?;
        if sample.iter().all(|mutant| mutant.name != *name) {
            sample.push(named.clone());
        }
    }
    assert!(sample.len() <= switch::MUTANTS_MAX, "every mutant needs a switch");
    Ok(sample)
}

/// Builds the test binaries and returns them in run order: the fast core tests first, and the tests that start
/// real processes last.
fn test_binaries(copy_dir: &Path, options: &MutantsOptions) -> Result<Vec<Executable>> {
    let mut binaries = BuildOutput::run(&mut options.test_build_command(copy_dir))?.executables()?;
    binaries.retain(|binary| binary.is_test);
    if let Some(requested) = &options.tests {
        if let Some(unknown) =
            requested.iter().find(|name| binaries.iter().all(|binary| binary.name != **name))
        {
            let known = binaries.into_iter().map(|binary| binary.name).collect();
            return Err(Error::UnknownTests { name: unknown.clone(), known });
        }
        binaries.retain(|binary| requested.contains(&binary.name));
    }
    binaries.sort_by_key(|binary| {
        (!binary.package_dir.ends_with("core"), binary.name == "node", binary.name.clone())
    });
    Ok(binaries)
}

/// Returns one job for each test in a test binary, except the `tidy` tests, which check the source text and
/// would reject the inserted mutants.
fn test_jobs(binary: &Executable) -> Result<Vec<TestJob>> {
    let list = capture_stdout(Command::new(&binary.path).args(["--list", "--format", "terse"]))?;
    let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
    let names = names.filter(|name| !name.starts_with("tidy::"));
    Ok(names
        .map(|name| TestJob::new(format!("{} {name}", binary.name), binary, &["--exact", name]))
        .collect())
}

fn describe(mutant: &Mutant) -> String {
    format!("{} {}:{}: {}", mutant.name, mutant.file, mutant.line, mutant.description)
}

fn report(sample: &[Mutant], trial: &MutationTrial) {
    let mut results: Vec<_> =
        trial.results().iter().map(|(number, result)| (&sample[*number], result.clone())).collect();
    results.sort_by_key(|(mutant, _)| (&mutant.file, mutant.line));
    let groups = [
        ("killed by the simulators", Some(MutantDetector::Simulators)),
        ("killed by ordinary tests only", Some(MutantDetector::Tests)),
        ("survived", None),
    ];
    let mut counts = Vec::new();
    for (heading, detector) in groups {
        let is_member =
            |result: &MutantResult| result.killed_by.as_ref().map(|(detector, _)| *detector) == detector;
        let members: Vec<_> = results.iter().filter(|(_, result)| is_member(result)).collect();
        counts.push(format!("{} {heading}", members.len()));
        println!("## {heading}");
        for (mutant, MutantResult { killed_by, passed_seeds, passed_tests }) in members {
            println!("{}", describe(mutant));
            if detector != Some(MutantDetector::Simulators) {
                println!("    passed all {passed_seeds} seeds in which it makes a difference");
            }
            match killed_by {
                Some((_, job)) => println!("    killed by {job}"),
                None => println!("    passed all {passed_tests} such tests"),
            }
        }
        println!();
    }
    println!("{} mutants: {}", results.len(), counts.join(", "));
}

//! The `mutants` command (mutation testing): inserts a random sample of mutants into a copy of the source tree,
//! and prints the mutants that no seed or test detects.
//!
//! All mutants are compiled into one build, each guarded by a runtime switch (`switch.rs`). Seeds and tests
//! first run with no mutant active, and record which mutants would have changed their behaviour. Each mutant
//! then runs only with those seeds and tests, until one of them fails.

mod journal;
mod sites;
// Only the mutated copy of the tree uses this module. It is compiled here so that the compiler checks it.
#[allow(dead_code)]
mod switch;
mod tree;
mod trial;

use crate::cargo::{self, Build, Executable, output_of};
use crate::error::{At, Error, Result};
use crate::sweep::{self, Job, Simulators, Size};
use crate::{DECIDING_MODULES, TIER_SOURCES};
use clap::Args;
use journal::Journal;
use sites::Mutant;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tree::Tree;
use trial::{Fate, Judge, Trial};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The seed that selects the sample
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// The number of mutants in the sample
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u16).range(..=2000))]
    count: u16,
    /// Choose mutants from these files and folders instead of the modules with decision logic
    #[arg(long, value_name = "PATH,...", value_delimiter = ',')]
    paths: Vec<String>,
    /// Try only these mutants, given by the names that a report prints
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    only: Vec<String>,
    /// The time budget of each mutant per simulator and per test binary, in seconds
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// The number of processes to run in parallel
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=512))]
    jobs: u16,
    /// Run only these test binaries, such as `highwater_core,core`, or `none`
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    tests: Option<Vec<String>>,
    /// Build and run only the ordinary tests of these packages, such as `highwater-schema`
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    packages: Vec<String>,
    /// Use only ordinary tests to detect mutants, and do not build the simulators
    #[arg(long)]
    no_simulators: bool,
    /// Stop once the mutants are built
    #[arg(long)]
    build_only: bool,
    #[command(flatten)]
    size: Size,
}

/// A copy of the source tree that contains a sample of mutants and has compiled successfully.
struct Planted {
    copy: PathBuf,
    /// The mutants in the copy. A mutant's index in this list is the number of its switch.
    sample: Vec<Mutant>,
    /// A hash of the files in the mutated copy, which identifies the journal of results.
    fingerprint: u64,
    /// The simulators built from the mutated copy, or `None` with `--no-simulators`.
    simulators: Option<Simulators>,
}

impl Options {
    fn paths(&self) -> Vec<String> {
        if self.paths.is_empty() {
            let of_core = DECIDING_MODULES.iter().map(|module| format!("core/src/{module}"));
            of_core.chain([TIER_SOURCES.to_owned()]).collect()
        } else {
            self.paths.clone()
        }
    }

    /// Returns the cargo command that builds the ordinary tests in the mutated copy.
    fn build_tests(&self, copy: &Path) -> Command {
        let mut cargo = cargo::command(copy);
        cargo.args(["test", "--no-run"]).args(self.packages.iter().flat_map(|package| ["-p", package]));
        cargo
    }
}

pub(crate) fn run(root: &Path, options: &Options) -> Result<()> {
    let work = root.join("target/mutants");
    fs::create_dir_all(&work).at(&work)?;
    let planted = plant(root, &work, options)?;
    if options.build_only {
        return Ok(());
    }
    let is_asked_for = |mutant: &Mutant| options.only.is_empty() || options.only.contains(&mutant.name);
    let asked_for = planted.sample.iter().enumerate().filter(|(_, mutant)| is_asked_for(mutant));
    let mut trial = Trial {
        journal: Journal::open(&work.join(format!("journal-{:016x}.jsonl", planted.fingerprint)))?,
        fates: asked_for.map(|(number, _)| (number, Fate::default())).collect(),
        budget: Duration::from_secs(options.seconds),
        threads: options.jobs.into(),
    };
    if let Some(simulators) = &planted.simulators {
        for (name, jobs) in simulators.jobs(&options.size, &planted.copy, &work)? {
            trial.stage(name, Judge::Simulators, &jobs)?;
        }
    }
    let wants_tests = options.tests.as_ref().is_none_or(|names| names != &["none"]);
    if wants_tests && !trial.alive().is_empty() {
        for binary in test_binaries(&planted.copy, options)? {
            trial.stage(&format!("tests of {}", binary.name), Judge::Tests, &tests_of(&binary)?)?;
        }
    }
    report(&planted.sample, &trial);
    Ok(())
}

/// Writes a copy of the tree with the sampled mutants, and builds the simulators from it (the tests, with
/// `--no-simulators`). Replaces each mutant that does not compile with the next candidate.
///
/// Such a mutant costs only a type check of its crate, because the compiler stops before code generation.
fn plant(root: &Path, work: &Path, options: &Options) -> Result<Planted> {
    let tree = Tree::read(root)?;
    let mut candidates = tree.mutants(&options.paths())?;
    eprintln!("there are {} mutants to choose from", candidates.len());
    candidates.sort_by_cached_key(|mutant| sites::hash(format!("{} {}", options.seed, mutant.name).bytes()));
    // Uncompilable mutants are saved, so that a resumed command produces the same copy at once and needs no
    // rebuild.
    let list = work.join("do-not-compile.txt");
    let listed = if list.exists() { fs::read_to_string(&list).at(&list)? } else { String::new() };
    let mut dropped: BTreeSet<String> = listed.lines().map(str::to_owned).collect();
    let copy = work.join("tree");
    // Holds the fingerprint of the copy from which the simulators in `work_dir` were built.
    let stamp = work.join("built.txt");
    loop {
        candidates.retain(|mutant| !dropped.contains(&mutant.name));
        let sample = sample(&candidates, options)?;
        let fingerprint = tree.write(&copy, &sample)?;
        let built = format!("{fingerprint:016x}");
        if !options.no_simulators && fs::read_to_string(&stamp).is_ok_and(|stamped| stamped == built) {
            return Ok(Planted {
                simulators: Some(Simulators::kept(&copy, work)),
                copy,
                sample,
                fingerprint,
            });
        }
        eprintln!("building the copy {built} with {} mutants", sample.len());
        let mut command =
            if options.no_simulators { options.build_tests(&copy) } else { sweep::build_command(&copy) };
        let build = Build::run(&mut command)?;
        let is_blamed = |mutant: &&Mutant| build.has_error_in(&mutant.file, &mutant.function_lines);
        let blamed: Vec<_> = sample.iter().filter(is_blamed).collect();
        if blamed.is_empty() && options.no_simulators {
            build.executables()?;
            return Ok(Planted { copy, sample, fingerprint, simulators: None });
        }
        if blamed.is_empty() {
            fs::write(&stamp, "").at(&stamp)?;
            let simulators = Some(Simulators::keep(&build.executables()?, &copy, work)?);
            fs::write(&stamp, built).at(&stamp)?;
            return Ok(Planted { copy, sample, fingerprint, simulators });
        }
        for mutant in blamed {
            eprintln!("does not compile: {}", describe(mutant));
            dropped.insert(mutant.name.clone());
        }
        fs::write(&list, dropped.iter().map(|name| format!("{name}\n")).collect::<String>()).at(&list)?;
    }
}

/// Returns the mutants to build: the first `--count` candidates, plus the candidates named by `--only`.
fn sample(candidates: &[Mutant], options: &Options) -> Result<Vec<Mutant>> {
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
fn test_binaries(copy: &Path, options: &Options) -> Result<Vec<Executable>> {
    let mut binaries = Build::run(&mut options.build_tests(copy))?.executables()?;
    binaries.retain(|binary| binary.is_test);
    if let Some(wanted) = &options.tests {
        if let Some(unknown) = wanted.iter().find(|name| binaries.iter().all(|binary| binary.name != **name))
        {
            let known = binaries.into_iter().map(|binary| binary.name).collect();
            return Err(Error::UnknownTests { name: unknown.clone(), known });
        }
        binaries.retain(|binary| wanted.contains(&binary.name));
    }
    binaries.sort_by_key(|binary| {
        (!binary.package.ends_with("core"), binary.name == "node", binary.name.clone())
    });
    Ok(binaries)
}

/// Returns one job for each test in a test binary, except the `tidy` tests.
fn tests_of(binary: &Executable) -> Result<Vec<Job>> {
    let list = output_of(Command::new(&binary.path).args(["--list", "--format", "terse"]))?;
    let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
    // The `tidy` tests inspect the sources, and would reject the inserted switches.
    let names = names.filter(|name| !name.starts_with("tidy::"));
    Ok(names.map(|name| Job::new(format!("{} {name}", binary.name), binary, &["--exact", name])).collect())
}

fn describe(mutant: &Mutant) -> String {
    format!("{} {}:{}: {}", mutant.name, mutant.file, mutant.line, mutant.description)
}

fn report(sample: &[Mutant], trial: &Trial) {
    let mut fates: Vec<_> = trial.fates.iter().map(|(number, fate)| (&sample[*number], fate)).collect();
    fates.sort_by_key(|(mutant, _)| (&mutant.file, mutant.line));
    let groups = [
        ("killed by the simulators", Some(Judge::Simulators)),
        ("killed by ordinary tests only", Some(Judge::Tests)),
        ("survived", None),
    ];
    let mut counts = Vec::new();
    for (heading, judge) in groups {
        let is_member = |fate: &Fate| fate.killer.as_ref().map(|(judge, _)| *judge) == judge;
        let members: Vec<_> = fates.iter().filter(|(_, fate)| is_member(fate)).collect();
        counts.push(format!("{} {heading}", members.len()));
        println!("## {heading}");
        for (mutant, Fate { killer, seeds, tests }) in members {
            println!("{}", describe(mutant));
            if judge != Some(Judge::Simulators) {
                println!(
                    "    passed {} of the {} seeds in which it makes a difference",
                    seeds.tried, seeds.differing
                );
            }
            match killer {
                Some((_, job)) => println!("    killed by {job}"),
                None => println!("    passed {} of {} such tests", tests.tried, tests.differing),
            }
        }
        println!();
    }
    println!("{} mutants: {}", fates.len(), counts.join(", "));
}

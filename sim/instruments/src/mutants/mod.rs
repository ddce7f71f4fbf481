//! Mistakes that nobody chose: plants a random sample of mutants in a copy of the tree, and prints those that survive.
//!
//! All mutants are in one build, each behind a switch (`switch.rs`). Seeds and tests first run without any, and record
//! which mutants would have made a difference. A mutant then runs only there, until something fails.

mod journal;
mod sites;
// The copy of the tree uses it. Here it is compiled only to be checked.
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
    /// Chooses the sample
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// How many mutants the sample has
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u16).range(..=2000))]
    count: u16,
    /// Choose them from these files and folders, and not from the deciding modules
    #[arg(long, value_name = "PATH,...", value_delimiter = ',')]
    paths: Vec<String>,
    /// Try only these mutants, named as a report names them
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    only: Vec<String>,
    /// How long a mutant runs in each simulator, and in each binary of tests
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// How many processes run at a time
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=512))]
    jobs: u16,
    /// Run only these binaries of ordinary tests, such as `highwater_core,core`, or `none`
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    tests: Option<Vec<String>>,
    /// Build and run only the ordinary tests of these packages, such as `highwater-schema`
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    packages: Vec<String>,
    /// Let ordinary tests judge alone, and build no simulator
    #[arg(long)]
    no_simulators: bool,
    /// Stop once the mutants are built
    #[arg(long)]
    build_only: bool,
    #[command(flatten)]
    size: Size,
}

/// The copy of the tree, with a sample that compiles.
struct Planted {
    copy: PathBuf,
    /// A mutant's place here is the number of its switch.
    sample: Vec<Mutant>,
    /// A hash of the copy.
    fingerprint: u64,
    /// `None` if ordinary tests judge alone.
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

    /// The command that builds the ordinary tests.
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

/// Builds the first judges with the sample in them, and replaces mutants that do not compile by the next ones.
///
/// Such a mutant costs only a check of its crate: the compiler stops before it generates code.
fn plant(root: &Path, work: &Path, options: &Options) -> Result<Planted> {
    let tree = Tree::read(root)?;
    let mut candidates = tree.mutants(&options.paths())?;
    eprintln!("there are {} mutants to choose from", candidates.len());
    candidates.sort_by_cached_key(|mutant| sites::hash(format!("{} {}", options.seed, mutant.name).bytes()));
    // Remembered, so that a command that continues plants the same text at once, and builds nothing.
    let list = work.join("do-not-compile.txt");
    let listed = if list.exists() { fs::read_to_string(&list).at(&list)? } else { String::new() };
    let mut dropped: BTreeSet<String> = listed.lines().map(str::to_owned).collect();
    let copy = work.join("tree");
    // Names the copy of which the simulators in `work` were built.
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

/// The first candidates, and those that are asked for by name.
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

/// Builds what `cargo test` runs. The quick tests of the core come first, and those of real processes last.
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

/// One job for each test of a binary.
fn tests_of(binary: &Executable) -> Result<Vec<Job>> {
    let list = output_of(Command::new(&binary.path).args(["--list", "--format", "terse"]))?;
    let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
    // The rules of `tidy` read the sources, and rightly object to the switches.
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

//! The sweep that both tools run: seeds of both simulators and the scenario files, each in a process of its own.

use crate::cargo::{self, Executable};
use crate::error::{At, Error, Result};
use clap::Args;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The core and what the simulators build on it. Generic code of the core is compiled in each of them.
pub(crate) const PACKAGES: [&str; 6] = [
    "highwater-core",
    "highwater-tier",
    "highwater-client",
    "highwater-net-tcp",
    "highwater-broker",
    "highwater-sim",
];

/// How many seeds a sweep has. Each simulator begins at seed 0.
#[derive(Debug, Args)]
pub(crate) struct Size {
    /// Seeds of the direct driver
    #[arg(long, default_value_t = 200, value_name = "COUNT")]
    direct: u64,
    /// Seeds of clusters of whole nodes
    #[arg(long, default_value_t = 20, value_name = "COUNT")]
    cluster: u64,
    /// Seeds of one whole node
    #[arg(long, default_value_t = 40, value_name = "COUNT")]
    single: u64,
    /// Leave the files of scenarios/ out
    #[arg(long)]
    no_scenarios: bool,
}

/// One process: a seed, a scenario or a test. It fails by its exit code.
#[derive(Debug)]
pub(crate) struct Job {
    /// What reports call it.
    pub(crate) name: String,
    pub(crate) program: PathBuf,
    pub(crate) directory: PathBuf,
    pub(crate) arguments: Vec<String>,
    pub(crate) variables: Vec<(String, String)>,
}

impl Job {
    pub(crate) fn new(name: String, executable: &Executable, arguments: &[&str]) -> Self {
        Self {
            name,
            program: executable.path.clone(),
            directory: executable.package.clone(),
            arguments: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
            variables: Vec::new(),
        }
    }

    fn with(mut self, variable: &str, value: impl ToString) -> Self {
        self.variables.push((variable.to_owned(), value.to_string()));
        self
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.current_dir(&self.directory).args(&self.arguments).envs(self.variables.iter().cloned());
        command
    }
}

/// The command that builds the simulators.
///
/// It optimises [`PACKAGES`] for size, which takes half the time. With settings of their own, they also get file names of
/// their own, so they lie beside those of `cargo sim`, and all other crates are shared with it.
pub(crate) fn build_command(root: &Path) -> Command {
    let mut cargo = cargo::command(root);
    cargo.args(["--config", ".cargo/sim.toml"]);
    for package in PACKAGES {
        for setting in ["opt-level='s'", "codegen-units=2", "incremental=false"] {
            cargo.arg("--config").arg(format!("profile.sim.package.{package}.{setting}"));
        }
    }
    // The tests need it to link, and no sweep runs it.
    cargo.args(["--config", "profile.sim.package.highwater-test.opt-level=0"]);
    cargo.args(["build", "-p", "highwater-sim", "--profile", "sim"]);
    cargo.args(["--bin", "highwater-sim", "--test", "cluster", "--test", "seeds"]);
    cargo
}

/// The executables of [`build_command`].
#[derive(Debug)]
pub(crate) struct Simulators {
    direct: Executable,
    cluster: Executable,
    single: Executable,
}

impl Simulators {
    /// Those of the tree at `root`, as [`Self::keep`] leaves them in `work`.
    pub(crate) fn kept(root: &Path, work: &Path) -> Self {
        let kept = |name: &str, is_test| Executable {
            name: name.to_owned(),
            path: work.join(name),
            package: root.join("sim"),
            is_test,
        };
        Self {
            direct: kept("highwater-sim", false),
            cluster: kept("cluster", true),
            single: kept("seeds", true),
        }
    }

    /// Copies them into `work`, where no later build replaces them.
    pub(crate) fn keep(built: &[Executable], root: &Path, work: &Path) -> Result<Self> {
        let simulators = Self::kept(root, work);
        for Executable { name, path, is_test, .. } in
            [&simulators.direct, &simulators.cluster, &simulators.single]
        {
            let found = built.iter().find(|found| found.name == *name && found.is_test == *is_test);
            let found =
                found.ok_or_else(|| Error::malformed("cargo's messages", format!("no {name} was built")))?;
            fs::copy(&found.path, path).at(path)?;
        }
        Ok(simulators)
    }

    pub(crate) fn paths(&self) -> [&Path; 3] {
        [&self.direct.path, &self.cluster.path, &self.single.path]
    }

    /// The runs of a sweep over the tree at `root`, by simulator. The cheapest simulator comes first.
    pub(crate) fn jobs(
        &self,
        size: &Size,
        root: &Path,
        work: &Path,
    ) -> Result<[(&'static str, Vec<Job>); 2]> {
        let mut direct = Vec::new();
        let mut whole = Vec::new();
        for seed in 0..size.direct {
            let arguments = ["run", "--json", "--seed", &seed.to_string()];
            direct.push(Job::new(format!("direct seed {seed}"), &self.direct, &arguments));
        }
        for seed in 0..size.single {
            whole.push(
                Job::new(format!("single seed {seed}"), &self.single, &[]).with("HIGHWATER_SEED", seed),
            );
        }
        for seed in 0..size.cluster {
            let job = Job::new(format!("cluster seed {seed}"), &self.cluster, &[]);
            whole.push(job.with("HIGHWATER_CLUSTER_SEED", seed));
        }
        let files =
            if size.no_scenarios { Vec::new() } else { files_below(&root.join("scenarios"), "toml")? };
        for file in files {
            let text = fs::read_to_string(&file).at(&file)?;
            let scenario: toml::Table =
                text.parse().map_err(|cause| Error::malformed(file.display(), cause))?;
            let name = file.file_stem().unwrap_or_default().display().to_string();
            // A scenario of a single node is only a seed, and adds nothing to the sweep.
            let tiers = scenario.get("tier").and_then(toml::Value::as_array).cloned().unwrap_or_default();
            if tiers.contains(&"cluster".into()) {
                let seed = scenario.get("seed").and_then(toml::Value::as_integer).unwrap_or(0);
                let job = Job::new(format!("cluster scenario {name}"), &self.cluster, &[]);
                whole
                    .push(job.with("HIGHWATER_CLUSTER_SCENARIO", &name).with("HIGHWATER_CLUSTER_SEED", seed));
            }
            if tiers.contains(&"direct".into()) {
                direct.push(self.direct_scenario(&name, scenario, work)?);
            }
        }
        Ok([("the direct driver", direct), ("whole nodes", whole)])
    }

    /// The direct driver would remove the guard that the file names, so it runs a copy that names none.
    fn direct_scenario(&self, name: &str, mut scenario: toml::Table, work: &Path) -> Result<Job> {
        scenario.remove("removed");
        let copy = work.join(format!("{name}.toml"));
        fs::write(&copy, scenario.to_string()).at(&copy)?;
        let arguments = ["run", "--json", &copy.display().to_string()];
        Ok(Job::new(format!("direct scenario {name}"), &self.direct, &arguments))
    }
}

/// The files with this extension in a folder and below it, sorted.
pub(crate) fn files_below(folder: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).at(folder)? {
        let path = entry.at(folder)?.path();
        if path.is_dir() {
            files.extend(files_below(&path, extension)?);
        } else if path.extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

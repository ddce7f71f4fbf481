//! Builds the simulators and lists the jobs of a seed sweep, for both the coverage tool and the mutation tool.
//! A sweep runs a range of seeds and the scenario files, each in a separate process. It covers the direct
//! driver, which simulates only the core's state machines, the storage driver, which simulates logs and the
//! journal, and the full-node driver, which simulates whole brokers.

use crate::cargo::{self, Executable};
use crate::error::{Error, IoResultExt, Result};
use clap::Args;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The core crate and the crates that the simulators build on top of it. Each of them instantiates generic code
/// of the core, so a coverage build must instrument them all.
pub(crate) const PACKAGES: [&str; 8] = [
    "highwater-core",
    "highwater-tier",
    "highwater-mirror",
    "highwater-mirror-link",
    "highwater-client",
    "highwater-net-tcp",
    "highwater-broker",
    "highwater-sim",
];

/// The test that runs the selected seeds, in each test binary of the storage and full-node drivers.
const SWEEP_TEST: &str = "no_oracle_reports_a_violation";

/// A seed of the storage driver takes milliseconds, so one process runs this many.
const STORAGE_SEEDS_PER_JOB: u16 = 100;

/// The number of seeds that a sweep runs in each simulator, starting at seed 0, and how many run at a time.
#[derive(Debug, Args)]
pub(crate) struct SweepOptions {
    /// Number of seeds for the direct driver, which simulates only the core's state machines
    #[arg(long, default_value_t = 200, value_name = "COUNT")]
    direct: u64,
    /// Number of seeds for clusters of full nodes
    #[arg(long, default_value_t = 20, value_name = "COUNT")]
    cluster: u64,
    /// Number of seeds for a single full node
    #[arg(long, default_value_t = 40, value_name = "COUNT")]
    single: u64,
    /// Number of seeds for two clusters of full nodes with a mirror
    #[arg(long, default_value_t = 20, value_name = "COUNT")]
    mirror: u64,
    /// Number of seeds for full nodes with HTTP clients
    #[arg(long, default_value_t = 10, value_name = "COUNT")]
    http: u64,
    /// Number of seeds for the storage driver, which simulates only the logs and the journal
    #[arg(long, default_value_t = 500, value_name = "COUNT")]
    storage: u64,
    /// Skip the scenario files in scenarios/
    #[arg(long)]
    no_scenarios: bool,
    /// The number of processes to run in parallel
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=512))]
    pub(crate) jobs: u16,
}

/// The description of a process that runs one simulator seed, scenario or test. A non-zero exit code means that
/// the job failed.
#[derive(Debug)]
pub(crate) struct TestJob {
    /// The name of the seed, scenario or test in reports, such as `direct seed 7`.
    pub(crate) name: String,
    pub(crate) program: PathBuf,
    pub(crate) directory: PathBuf,
    pub(crate) arguments: Vec<String>,
    pub(crate) env_vars: Vec<(String, String)>,
    /// Whether the job shows a bug that is not fixed yet, so that its failure is no error.
    pub(crate) has_known_failure: bool,
}

impl TestJob {
    pub(crate) fn new(name: String, executable: &Executable, arguments: &[&str]) -> Self {
        Self {
            name,
            program: executable.path.clone(),
            directory: executable.package_dir.clone(),
            arguments: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
            env_vars: Vec::new(),
            has_known_failure: false,
        }
    }

    fn with_env(mut self, variable: &str, value: impl ToString) -> Self {
        self.env_vars.push((variable.to_owned(), value.to_string()));
        self
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.current_dir(&self.directory).args(&self.arguments).envs(self.env_vars.iter().cloned());
        command
    }
}

/// Returns the cargo command that builds the simulators.
///
/// The command optimises [`PACKAGES`] for size, which halves the build time. Their different profile settings
/// give their artifacts distinct file names, so they do not overwrite those of `cargo sim`. All other crates
/// are shared with that build.
pub(crate) fn build_command(root: &Path) -> Command {
    let mut cargo = cargo::command(root);
    cargo.args(["--config", ".cargo/sim.toml"]);
    for package in PACKAGES {
        for setting in ["opt-level='s'", "codegen-units=2", "incremental=false"] {
            cargo.arg("--config").arg(format!("profile.sim.package.{package}.{setting}"));
        }
    }
    // A sweep spends less time in these crates than their optimisation would take.
    for package in ["highwater-test", "highwater-http", "highwater-rest"] {
        cargo.arg("--config").arg(format!("profile.sim.package.{package}.opt-level=0"));
    }
    cargo.args(["build", "-p", "highwater-sim", "--profile", "sim"]);
    cargo.args(["--bin", "highwater-sim"]);
    for test in ["cluster", "seeds", "mirror", "http", "storage"] {
        cargo.args(["--test", test]);
    }
    cargo
}

/// The simulator executables that [`build_command`] builds. `direct` simulates only the core's state machines,
/// `cluster` a cluster of full brokers, `single` one full broker, `mirror` two clusters with a mirror, `http` a
/// cluster with HTTP clients, and `storage` one data directory.
#[derive(Debug)]
pub(crate) struct SimulatorBinaries {
    direct: Executable,
    cluster: Executable,
    single: Executable,
    mirror: Executable,
    http: Executable,
    storage: Executable,
}

impl SimulatorBinaries {
    /// Returns the locations in `work` at which [`Self::copy_to_work_dir`] stores the simulators of the source
    /// tree at `root`. Does not check that the files exist.
    pub(crate) fn in_work_dir(root: &Path, work: &Path) -> Self {
        let executable = |name: &str, is_test| Executable {
            name: name.to_owned(),
            path: work.join(name),
            package_dir: root.join("sim"),
            is_test,
        };
        Self {
            direct: executable("highwater-sim", false),
            cluster: executable("cluster", true),
            single: executable("seeds", true),
            mirror: executable("mirror", true),
            http: executable("http", true),
            storage: executable("storage", true),
        }
    }

    /// Copies the simulators among `built` into the directory `work`, so that later builds cannot overwrite
    /// them.
    pub(crate) fn copy_to_work_dir(built: &[Executable], root: &Path, work: &Path) -> Result<Self> {
        let simulators = Self::in_work_dir(root, work);
        for Executable { name, path, is_test, .. } in simulators.all() {
            let found = built.iter().find(|found| found.name == *name && found.is_test == *is_test);
            let found =
                found.ok_or_else(|| Error::malformed("cargo's messages", format!("no {name} was built")))?;
            fs::copy(&found.path, path).with_path(path)?;
        }
        Ok(simulators)
    }

    pub(crate) fn all(&self) -> [&Executable; 6] {
        [&self.direct, &self.cluster, &self.single, &self.mirror, &self.http, &self.storage]
    }

    /// Returns one job for each seed that `options` selects and, unless `options` excludes them, for the
    /// scenarios in `root/scenarios`. Writes copies of the direct scenarios to the directory `work`.
    ///
    /// The jobs form one labelled group for each driver, with the cheapest driver first.
    pub(crate) fn jobs(
        &self,
        options: &SweepOptions,
        root: &Path,
        work: &Path,
    ) -> Result<[(&'static str, Vec<TestJob>); 3]> {
        let mut direct: Vec<_> = (0..options.direct).map(|seed| self.direct_seed(seed)).collect();
        let mut full_node: Vec<_> = (0..options.single).map(|seed| self.single_seed(seed)).collect();
        full_node
            .extend((0..options.cluster).map(|seed| self.cluster_job(format!("cluster seed {seed}"), seed)));
        full_node
            .extend((0..options.mirror).map(|seed| self.mirror_job(format!("mirror seed {seed}"), seed)));
        full_node.extend((0..options.http).map(|seed| self.http_job(format!("http seed {seed}"), seed)));
        let files =
            if options.no_scenarios { Vec::new() } else { files_below(&root.join("scenarios"), "toml")? };
        for file in files {
            let text = fs::read_to_string(&file).with_path(&file)?;
            let scenario: toml::Table =
                text.parse().map_err(|cause| Error::malformed(file.display(), cause))?;
            let name = file.file_stem().unwrap_or_default().display().to_string();
            let seed = scenario.get("seed").and_then(toml::Value::as_integer).unwrap_or(0).cast_unsigned();
            // Skip single-node scenarios: they only specify a seed, and add nothing to the sweep.
            let tiers = scenario.get("tier").and_then(toml::Value::as_array).cloned().unwrap_or_default();
            if tiers.contains(&"cluster".into()) {
                let mut job = self.cluster_job(format!("cluster scenario {name}"), seed);
                job.has_known_failure = scenario.contains_key("known_failure");
                full_node.push(job.with_env("HIGHWATER_CLUSTER_SCENARIO", &name));
            }
            if tiers.contains(&"mirror".into()) {
                let mut job = self.mirror_job(format!("mirror scenario {name}"), seed);
                job.has_known_failure = scenario.contains_key("known_failure");
                full_node.push(job.with_env("HIGHWATER_MIRROR_SCENARIO", &name));
            }
            if tiers.contains(&"http".into()) {
                let job = self.http_job(format!("http scenario {name}"), seed);
                full_node.push(job.with_env("HIGHWATER_HTTP_SCENARIO", &name));
            }
            if tiers.contains(&"direct".into()) {
                direct.push(self.direct_scenario(&name, scenario, work)?);
            }
        }
        Ok([
            ("the storage driver", self.storage_jobs(options.storage)),
            ("the direct driver", direct),
            ("the full-node driver", full_node),
        ])
    }

    fn direct_seed(&self, seed: u64) -> TestJob {
        TestJob::new(
            format!("direct seed {seed}"),
            &self.direct,
            &["run", "--json", "--seed", &seed.to_string()],
        )
    }

    fn single_seed(&self, seed: u64) -> TestJob {
        TestJob::new(format!("single seed {seed}"), &self.single, &[SWEEP_TEST])
            .with_env("HIGHWATER_SEED", seed)
    }

    fn cluster_job(&self, name: String, seed: u64) -> TestJob {
        TestJob::new(name, &self.cluster, &[SWEEP_TEST]).with_env("HIGHWATER_CLUSTER_SEED", seed)
    }

    fn mirror_job(&self, name: String, seed: u64) -> TestJob {
        TestJob::new(name, &self.mirror, &[SWEEP_TEST]).with_env("HIGHWATER_MIRROR_SEED", seed)
    }

    fn http_job(&self, name: String, seed: u64) -> TestJob {
        TestJob::new(name, &self.http, &[SWEEP_TEST]).with_env("HIGHWATER_HTTP_SEED", seed)
    }

    fn storage_jobs(&self, seed_count: u64) -> Vec<TestJob> {
        let job = |first: u64| {
            let seeds = format!("{first}..{}", seed_count.min(first + u64::from(STORAGE_SEEDS_PER_JOB)));
            TestJob::new(format!("storage seeds {seeds}"), &self.storage, &[SWEEP_TEST])
                .with_env("HIGHWATER_STORAGE_SEEDS", seeds)
        };
        (0..seed_count).step_by(STORAGE_SEEDS_PER_JOB.into()).map(job).collect()
    }

    /// Returns a job that runs `scenario` in the direct driver, the simulator of the core's state machines. The
    /// job uses a copy in `work` without the `removed` key, because the simulator would otherwise disable the
    /// safety check (guard) that the key names.
    fn direct_scenario(&self, name: &str, mut scenario: toml::Table, work: &Path) -> Result<TestJob> {
        scenario.remove("removed");
        let copy = work.join(format!("{name}.toml"));
        fs::write(&copy, scenario.to_string()).with_path(&copy)?;
        let arguments = ["run", "--json", &copy.display().to_string()];
        Ok(TestJob::new(format!("direct scenario {name}"), &self.direct, &arguments))
    }
}

/// Returns the sorted paths of all files with `extension` in `folder` and its subdirectories.
pub(crate) fn files_below(folder: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).with_path(folder)? {
        let path = entry.with_path(folder)?.path();
        if path.is_dir() {
            files.extend(files_below(&path, extension)?);
        } else if path.extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

//! One run of the command against one fresh cluster.

use super::child::{Grouping, ProcessGroup, Termination};
use super::interruption::Interruption;
use super::results::{Source, TestError, TestResults, xml};
use super::secured::ClientSettings;
use super::supervisor::{ServiceExits, Supervisor};
use super::values::Timeout;
use super::web_ui::WebUi;
use super::{CliError, TestArgs, control, variables};
use futures_util::future::select_all;
use highwater_command_support::output::note;
use highwater_core::sorted::SortedSet;
use highwater_operations::words::count;
use highwater_test::sweep::{Collector, FaultHit, Report, has_exercised_faults};
use highwater_test::{Cluster, Fault, Options, Selector, Setup};
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::unix::fs::FileExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

const OUTPUT_BYTES_MAX: u64 = 16 << 20;
const OTHER_CLUSTER: &str = "A test has its own cluster, which --service does not reach. \
                             Start the service there with kafka.service(...).";

/// Runs the command.
#[derive(Clone, Copy)]
pub(super) struct Runner<'a> {
    pub(super) args: &'a TestArgs,
    pub(super) clients: &'a ClientSettings,
    pub(super) timeout: Timeout,
    /// Only a sweep and the repetitions of a replay have one.
    pub(super) interruption: Option<&'a Interruption>,
    /// Whether to capture the command's output. Otherwise it inherits this process's standard streams.
    pub(super) should_capture_output: bool,
    /// Tests that clusters report as failed even when the command passes, such as those with `#[should_panic]`.
    pub(super) expected_failures: &'a SortedSet<String>,
}

/// Services write to a separate file, so that their errors are not parsed as test results.
struct OutputFiles {
    command: File,
    services: File,
}

pub(super) struct Trial {
    pub(super) end: Termination,
    pub(super) duration: Duration,
    output: Option<String>,
    service_output: String,
    xml_results: TestResults,
    /// Lists no failure if the command passed, even if a test needed a retry.
    pub(super) results: TestResults,
    pub(super) planned_faults: Vec<Fault>,
    pub(super) fired_faults: Vec<Fault>,
    /// The faults of the run and of its tests that never fired.
    pub(super) unfired_faults: Vec<Fault>,
    /// Sentences about each `--service` that exited or could not reach the tests.
    pub(super) service_notes: Vec<String>,
    /// Describes a `--service` that was still crashing when the command ended.
    pub(super) service_failure: Option<String>,
    /// The reports of the runner's cluster, and of the clusters that the command started itself.
    pub(super) reports: Vec<Report>,
    /// How many clusters were killed before they could report.
    pub(super) reports_lost: usize,
    /// With `--web-ui`. It keeps the cluster running.
    pub(super) web_ui: Option<WebUi>,
}

impl Runner<'_> {
    pub(super) fn is_interrupted(&self) -> bool {
        self.interruption.and_then(Interruption::exit_code).is_some()
    }

    /// A run that is interrupted ends with an error. This drops it, so that the results of earlier runs are kept.
    pub(super) fn unless_interrupted<T: Default>(&self, result: Result<T, CliError>) -> Result<T, CliError> {
        if self.is_interrupted() { Ok(result.unwrap_or_default()) } else { result }
    }

    fn check_interruption(&self) -> Result<(), CliError> {
        if self.is_interrupted() { Err(CliError::new("the run is interrupted")) } else { Ok(()) }
    }

    pub(super) fn run(&self, setup: &Setup) -> Result<Trial, CliError> {
        self.run_with(setup, &setup.nearest_options())
    }

    pub(super) fn run_without_faults(&self, setup: &Setup) -> Result<Trial, CliError> {
        let mut setup = setup.clone();
        setup.troubles.clear();
        setup.seed = None;
        setup.access.has_page = false;
        self.run(&setup)
    }

    /// Runs the command once. Clusters that it starts with the fixtures of release 547a25a get `legacy_options`.
    pub(super) fn run_with(&self, setup: &Setup, legacy_options: &Options) -> Result<Trial, CliError> {
        self.check_interruption()?;
        let started_at = Instant::now();
        let start_time = SystemTime::now();
        let mut cluster = Cluster::start_from(setup.clone()).map_err(CliError::new)?;
        cluster.keep_quiet();
        let cluster = Arc::new(cluster);
        let web_ui = setup.access.has_page.then(|| WebUi::open(&cluster)).transpose()?;
        if let Some(web_ui) = &web_ui {
            note(format!("the web UI is at {}", web_ui.url));
        }
        let mut for_fixtures = setup.clone();
        // Our services do not reach the clusters that the command starts, which would then get no fault at all.
        if self.args.should_target_services() && setup.only == [Selector::service()] {
            for_fixtures.only.clear();
        }
        let collector = Collector::start(&for_fixtures, legacy_options).map_err(CliError::new)?;
        let output = self.should_capture_output.then(OutputFiles::create).transpose()?;
        let addresses = collector.variables().map(|(name, address)| (name.to_owned(), address.to_string()));
        let exits = vec![ServiceExits::default(); self.args.services.len()];
        let (end, (mut reports, reports_lost)) =
            control::serve(&cluster, self.clients, web_ui.as_ref(), async |description| {
                let mut environment = Vec::from(addresses);
                environment.extend(description.variables.clone());
                environment.push(("HIGHWATER_TEST_URL".to_owned(), description.url.clone()));
                let (end, _processes) =
                    self.run_processes(&cluster, &environment, &exits, output.as_ref()).await?;
                // The command's other processes are killed only after their clusters have reported.
                Ok((end, collector.finish()))
            })?;
        reports.insert(0, Report::of(&cluster));
        // Only this cluster outlives all tests.
        reports[0].fail_running_tests();
        let fired_faults = deduplicate(reports.iter().flat_map(|report| &report.fired));
        let unfired = setup.troubles.iter().chain(reports.iter().flat_map(|report| &report.unfired));
        let mut trial = Trial {
            end,
            duration: started_at.elapsed(),
            output: output.as_ref().map(|files| read_end(&files.command)).transpose()?,
            service_output: output.map(|files| read_end(&files.services)).transpose()?.unwrap_or_default(),
            xml_results: self.read_xml_results(end, start_time),
            results: TestResults::default(),
            planned_faults: setup.troubles.clone(),
            unfired_faults: deduplicate(unfired.filter(|fault| !fired_faults.contains(fault))),
            fired_faults,
            service_notes: self.service_notes(&exits, &reports[1..]),
            service_failure: exits.iter().find_map(|it| it.failure.take()),
            reports,
            reports_lost,
            web_ui,
        };
        trial.collect_results(self.expected_failures);
        Ok(trial)
    }

    fn service_notes(&self, exits: &[ServiceExits], fixture_reports: &[Report]) -> Vec<String> {
        let services = &self.args.services;
        let mut notes: Vec<_> =
            exits.iter().zip(services).filter_map(|(exits, service)| exits.describe(service)).collect();
        if !services.is_empty() && fixture_reports.iter().any(Report::has_requests) {
            notes.push(OTHER_CLUSTER.to_owned());
        }
        notes
    }

    fn read_xml_results(&self, end: Termination, start_time: SystemTime) -> TestResults {
        // While seeds run in parallel, a new file may belong to any of them.
        let is_parallel = self.args.seeds.is_some() && self.args.jobs() > 1;
        if is_parallel || end.code() == 0 {
            return TestResults::default();
        }
        xml::read_since(start_time, &self.args.command)
    }

    async fn run_processes(
        &self,
        cluster: &Cluster,
        environment: &[(String, String)],
        exits: &[ServiceExits],
        output: Option<&OutputFiles>,
    ) -> Result<(Termination, ProcessGroup), CliError> {
        let args = self.args;
        let mut command = Command::new(&args.command[0]);
        command.args(&args.command[1..]);
        variables::set_shared(&mut command, environment);
        let fault_free_bootstrap = &cluster.fault_free_bootstrap();
        variables::set(&mut command, &args.variables, &cluster.bootstrap(), fault_free_bootstrap);
        if let Some(OutputFiles { command: file, .. }) = output {
            command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file.try_clone()?);
        }
        let supervise = |(command, exits)| {
            let variables = &args.variables;
            Box::pin(
                Supervisor {
                    command,
                    variables,
                    environment,
                    fault_free_bootstrap,
                    service: cluster.service(),
                    exits,
                    output: output.map(|files| &files.services),
                }
                .run(),
            )
        };
        let supervisors: Vec<_> = args.services.iter().zip(exits).map(supervise).collect();
        let is_interactive = output.is_none() && io::stdin().is_terminal();
        let grouping = if is_interactive { Grouping::Foreground } else { Grouping::Separate };
        let mut processes = ProcessGroup::start(command, grouping)?;
        let interrupted = async {
            match self.interruption {
                Some(interruption) => interruption.wait().await,
                None => std::future::pending().await,
            }
        };
        let end = tokio::select! {
            biased;
            () = interrupted => processes.wait(Some(Duration::ZERO)).await,
            (error, ..) = async { select_all(supervisors).await }, if !args.services.is_empty() => Err(error),
            end = processes.wait(self.timeout.duration()) => end,
        };
        self.check_interruption()?;
        Ok((end?, processes))
    }
}

impl OutputFiles {
    fn create() -> io::Result<Self> {
        Ok(Self { command: tempfile::tempfile()?, services: tempfile::tempfile()? })
    }
}

impl Trial {
    pub(super) fn has_passed(&self) -> bool {
        self.end.code() == 0
    }

    pub(super) const fn has_timed_out(&self) -> bool {
        matches!(self.end, Termination::TimedOut(_))
    }

    /// Sets `results` if the command failed. Only the test runner can fail one of the `expected_failures`.
    pub(super) fn collect_results(&mut self, expected_failures: &SortedSet<String>) {
        if self.has_passed() {
            return;
        }
        // Only the runner's cluster learns a test's final result. Others may close at an expected exception.
        let overruled: SortedSet<_> =
            self.reports[0].passed_tests.iter().chain(&self.reports[0].skipped_tests).collect();
        let mut results = TestResults::default();
        for report in &self.reports {
            results.passed.extend(report.passed_tests.iter().cloned());
            for test in &report.failed_tests {
                let is_overruled = overruled.contains(&test) && !self.reports[0].running_tests.contains(test);
                if !is_overruled && !expected_failures.contains(test) {
                    let error =
                        report.errors.get(test).and_then(|text| TestError::new(text, Source::Fixture));
                    results.add_failure(test, error);
                }
            }
        }
        self.results = results.complete(self.xml_results.clone(), self.output.as_deref().unwrap_or_default());
    }

    /// The captured output: first that of the services, then that of the command.
    pub(super) fn captured_output(&self) -> Option<String> {
        let output = self.output.as_ref()?;
        Some(match self.service_output.trim_end() {
            "" => output.clone(),
            services => format!("[output of --service]\n{services}\n[output of the command]\n{output}"),
        })
    }

    /// The hits of the seed's or a replay file's faults.
    pub(super) fn injected_hits(&self) -> impl Iterator<Item = &FaultHit> {
        self.reports.iter().flat_map(|report| &report.hits).filter(|hit| !hit.is_set_by_test)
    }

    /// Whether the names of the failed tests can only be in output that was not captured.
    pub(super) fn has_unknown_failures(&self) -> bool {
        self.output.is_none() && self.results.failed.iter().any(|test| test.name.is_none())
    }

    /// The reports of the clusters that clients used, without those that only passing tests used.
    pub(super) fn relevant_reports(&self) -> Vec<&Report> {
        let used: Vec<_> = self.reports.iter().filter(|report| report.has_requests()).collect();
        let has_failed = |test: &&String| self.results.failure_of(test).is_some();
        let covered: SortedSet<_> = used.iter().copied().flat_map(known_tests).filter(has_failed).collect();
        if covered.is_empty() || covered.len() < self.results.failed.len() {
            return used;
        }
        used.into_iter().filter(|report| known_tests(report).any(|test| has_failed(&test))).collect()
    }

    /// Stricter than `fired_faults`, because any write fires `more-partitions`.
    pub(super) fn has_exercised_faults(&self) -> bool {
        has_exercised_faults(&self.planned_faults, &self.reports)
    }

    pub(super) const fn may_have_fired_fault(&self) -> bool {
        self.reports_lost > 0 || !self.fired_faults.is_empty()
    }

    /// Prints a progress line about this run.
    pub(super) fn log(&self, subject: &str) {
        let outcome = if self.has_passed() { "passes" } else { "fails" };
        let faults = match self.fired_faults.len() {
            0 if self.planned_faults.is_empty() || self.reports_lost > 0 => String::new(),
            0 => ", and no fault fired".to_owned(),
            fired => format!(" with {}", count(fired as u64, "fault", "faults")),
        };
        note(format!("{subject} {outcome}{faults} ({:.1} s)", self.duration.as_secs_f32()));
    }
}

/// Includes passed tests, because a cluster that is closed within its test does not learn that the test fails.
fn known_tests(report: &Report) -> impl Iterator<Item = &String> {
    report.failed_tests.iter().chain(&report.passed_tests).chain(&report.running_tests)
}

pub(super) fn deduplicate<'a>(faults: impl Iterator<Item = &'a Fault>) -> Vec<Fault> {
    let mut seen = SortedSet::new();
    faults.filter(|fault| seen.insert(*fault)).cloned().collect()
}

fn read_end(file: &File) -> io::Result<String> {
    let len = file.metadata()?.len();
    let skipped = len.saturating_sub(OUTPUT_BYTES_MAX);
    let mut bytes = vec![0; (len - skipped) as usize];
    file.read_exact_at(&mut bytes, skipped)?;
    let notice =
        if skipped > 0 { format!("[the first {skipped} bytes are omitted]\n") } else { String::new() };
    Ok(notice + &String::from_utf8_lossy(&bytes))
}

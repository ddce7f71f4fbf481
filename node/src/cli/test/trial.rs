//! One run of the command against one fresh cluster.

use super::child::{End, ProcessGroup};
use super::interruption::Interruption;
use super::page::Page;
use super::supervisor::{Exits, Supervisor};
use super::values::Limit;
use super::{CliError, TestArgs, control, variables};
use futures_util::future::select_all;
use highwater_command_support::output::note;
use highwater_core::sorted::SortedSet;
use highwater_test::sweep::{Collector, Report};
use highwater_test::timeline::{Diagnosis, Finding};
use highwater_test::{Cluster, Fault, Options, Selector, Setup};
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::unix::fs::FileExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

const OUTPUT_BYTES_MAX: u64 = 16 << 20;
const OTHER_CLUSTER: &str = "A test has its own cluster, which --service does not reach. Start the service there with kafka.service(...).";

/// How the command is run.
#[derive(Clone, Copy)]
pub(super) struct Trials<'a> {
    pub(super) args: &'a TestArgs,
    pub(super) limit: Limit,
    /// Only a sweep has one.
    pub(super) interruption: Option<&'a Interruption>,
    /// Whether to capture the command's output. Otherwise it inherits this process's standard streams.
    pub(super) capture_output: bool,
}

pub(super) struct Trial {
    pub(super) end: End,
    pub(super) took: Duration,
    pub(super) output: Option<String>,
    /// What may explain a silent `--service`, in sentences.
    pub(super) service_notes: Vec<String>,
    /// The reports of the runner's cluster, and of the clusters that the command started itself.
    pub(super) reports: Vec<Report>,
    /// How many clusters were killed before they could report.
    pub(super) reports_lost: usize,
    /// With `--page`. It keeps the cluster running.
    pub(super) page: Option<Page>,
}

impl Trials<'_> {
    pub(super) fn is_interrupted(&self) -> bool {
        self.interruption.and_then(Interruption::exit_code).is_some()
    }

    /// A run that is interrupted ends with an error. This drops it, so that the results of earlier runs are kept.
    pub(super) fn unless_interrupted<T: Default>(&self, result: Result<T, CliError>) -> Result<T, CliError> {
        if self.is_interrupted() { Ok(result.unwrap_or_default()) } else { result }
    }

    fn check_interruption(&self) -> Result<(), CliError> {
        if self.is_interrupted() { Err(CliError::new("the sweep is interrupted")) } else { Ok(()) }
    }

    pub(super) fn run(&self, setup: &Setup) -> Result<Trial, CliError> {
        self.run_with(setup, &setup.nearest_options())
    }

    /// Clusters that the command starts with release 547a25a of our packages get `older`.
    pub(super) fn run_with(&self, setup: &Setup, older: &Options) -> Result<Trial, CliError> {
        self.check_interruption()?;
        let started_at = Instant::now();
        let mut cluster = Cluster::start_from(setup.clone()).map_err(CliError::new)?;
        cluster.keep_quiet();
        let cluster = Arc::new(cluster);
        let page = setup.access.has_page.then(|| Page::open(&cluster)).transpose()?;
        if let Some(page) = &page {
            note(format!("the cluster's page is at {}", page.url));
        }
        let mut for_fixtures = setup.clone();
        // Our services do not reach the clusters that the command starts, which would then get no fault at all.
        if self.args.aims_at_services() && setup.only == [Selector::service()] {
            for_fixtures.only.clear();
        }
        let collector = Collector::start(&for_fixtures, older).map_err(CliError::new)?;
        let output = self.capture_output.then(tempfile::tempfile).transpose()?;
        let addresses = collector.variables().map(|(name, address)| (name.to_owned(), address.to_string()));
        let exits = vec![Exits::default(); self.args.services.len()];
        let (end, (mut reports, reports_lost)) = control::serve(&cluster, async |url| {
            let mut environment = Vec::from(addresses);
            environment.extend(self.args.client_variables.clone());
            environment.extend(variables::of_http_ports(&cluster));
            environment.push(("HIGHWATER_TEST_URL".to_owned(), url));
            let (end, _processes) =
                self.run_processes(&cluster, &environment, &exits, output.as_ref()).await?;
            // The command's other processes are killed only after their clusters have reported.
            Ok((end, collector.finish()))
        })?;
        reports.insert(0, Report::of(&cluster));
        // Only this cluster outlives all tests.
        reports[0].fail_running_tests();
        let output = output.as_ref().map(read_end).transpose()?;
        let mut service_notes: Vec<_> = exits
            .iter()
            .zip(&self.args.services)
            .filter_map(|(exits, service)| exits.describe(service))
            .collect();
        let has_own_clusters = reports[1..].iter().any(Report::has_requests);
        if has_own_clusters && !self.args.services.is_empty() {
            service_notes.push(OTHER_CLUSTER.to_owned());
        }
        Ok(Trial { end, took: started_at.elapsed(), output, service_notes, reports, reports_lost, page })
    }

    async fn run_processes(
        &self,
        cluster: &Cluster,
        environment: &[(String, String)],
        exits: &[Exits],
        output: Option<&File>,
    ) -> Result<(End, ProcessGroup), CliError> {
        let args = self.args;
        let mut command = Command::new(&args.command[0]);
        command.args(&args.command[1..]).envs(environment.iter().cloned());
        variables::set(&mut command, &args.variables, &cluster.bootstrap());
        if let Some(file) = output {
            command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file.try_clone()?);
        }
        let supervise = |(command, exits)| {
            let variables = &args.variables;
            Box::pin(
                Supervisor { command, variables, environment, service: cluster.service(), exits, output }
                    .run(),
            )
        };
        let supervisors: Vec<_> = args.services.iter().zip(exits).map(supervise).collect();
        let mut processes = ProcessGroup::start(command, output.is_none() && io::stdin().is_terminal())?;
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
            end = processes.wait(self.limit.time()) => end,
        };
        self.check_interruption()?;
        Ok((end?, processes))
    }
}

impl Trial {
    pub(super) fn has_passed(&self) -> bool {
        self.end.code() == 0
    }

    /// The tests that reported a failure. Empty if the run passed, even if a test needed a retry.
    pub(super) fn failed_tests(&self) -> Vec<String> {
        let reports = self.reports.iter().filter(|_| !self.has_passed());
        let all: SortedSet<_> = reports.flat_map(|report| &report.failed_tests).collect();
        all.into_iter().cloned().collect()
    }

    /// The reports of the clusters that were used. If tests reported failures, only those of their clusters.
    pub(super) fn shown_reports(&self) -> Vec<&Report> {
        let used = || self.reports.iter().filter(|report| report.has_requests());
        let of_failures: Vec<_> =
            used().filter(|it| !self.has_passed() && !it.failed_tests.is_empty()).collect();
        if of_failures.is_empty() { used().collect() } else { of_failures }
    }

    /// The faults that happened in the [shown](Self::shown_reports) clusters.
    pub(super) fn faults(&self) -> Vec<Fault> {
        deduplicate(self.shown_reports().into_iter().flat_map(|report| &report.met))
    }

    /// The findings of the shown clusters. If some tests failed, omits the findings of those that passed.
    pub(super) fn findings_of_failure(&self) -> Vec<Finding> {
        let failed_tests = self.failed_tests();
        let mut findings = Vec::new();
        for Report { timeline, details, .. } in self.shown_reports() {
            findings
                .extend(timeline.findings.iter().filter(|it| details.explains(it, &failed_tests)).cloned());
        }
        findings
    }

    /// The likely cause of its failure. Of several clusters, the one with the gravest cause counts.
    pub(super) fn diagnosis(&self) -> Diagnosis {
        let failed_tests = self.failed_tests();
        let all = self.shown_reports().into_iter().filter_map(|it| it.details.diagnosis(&failed_tests));
        all.min_by_key(|it| it.cause).cloned().unwrap_or_default()
    }

    /// The faults that happened in any cluster.
    pub(super) fn all_faults(&self) -> Vec<Fault> {
        deduplicate(self.reports.iter().flat_map(|report| &report.met))
    }

    /// The faults that tests injected themselves and that matched no request.
    pub(super) fn unmet_of_tests(&self) -> Vec<Fault> {
        deduplicate(self.reports.iter().flat_map(|report| &report.unmet))
    }
}

fn deduplicate<'a>(faults: impl Iterator<Item = &'a Fault>) -> Vec<Fault> {
    let mut seen = SortedSet::new();
    faults.filter(|fault| seen.insert(*fault)).cloned().collect()
}

fn read_end(file: &File) -> io::Result<String> {
    let len = file.metadata()?.len();
    let skipped = len.saturating_sub(OUTPUT_BYTES_MAX);
    let mut bytes = vec![0; (len - skipped) as usize];
    file.read_exact_at(&mut bytes, skipped)?;
    let notice =
        if skipped > 0 { format!("[the first {skipped} bytes are left out]\n") } else { String::new() };
    Ok(notice + &String::from_utf8_lossy(&bytes))
}

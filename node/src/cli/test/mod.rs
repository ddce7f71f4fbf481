//! `highwater test`: runs a command against a fresh cluster, with faults that can be repeated.

mod artifacts;
mod child;
mod control;
mod coverage;
mod defaults;
mod experiment;
mod failure;
mod interruption;
mod junit;
mod marks;
mod required;
mod results;
mod search;
mod secured;
mod serve;
mod shrink;
mod single;
mod summary;
mod supervisor;
mod trial;
mod values;
mod variables;
mod verdict;
mod web_ui;

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::output::note;
use highwater_core::sorted::SortedSet;
use highwater_core::text::shell_quote;
use highwater_operations::CliError;
use highwater_test::access::Account;
use highwater_test::{Selector, Setup, Timeline};
use interruption::Interruption;
use secured::ClientSettings;
use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use supervisor::ServiceCommand;
use trial::Runner;
use values::Timeout;
use variables::Variable;
use verdict::Verdict;

/// The timeout for a run whose normal duration is unknown.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3600);

/// Flags of `highwater test`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:
  highwater test -- pytest tests/
      runs the tests against a fresh broker
  highwater test --nodes 3 --seeds 0..50 -- pytest tests/orders
      runs the tests fifty times with faults, and reports each failed test, its error and the faults that hit it
  highwater test --replay highwater-test/seed-7.toml -- pytest tests/orders
      runs the tests again with the faults that were saved when seed 7 failed
  highwater test --seeds 0..50 --env BROKERS --service 'python billing.py' -- pytest
      also runs a service, which faults may kill between two of its requests

Your command finds the cluster's address in the environment variables HIGHWATER_BOOTSTRAP, KAFKA_BOOTSTRAP_SERVERS,
SPRING_KAFKA_BOOTSTRAP_SERVERS and KAFKA_BROKERS.
Clients that send test data or check results can use HIGHWATER_FAULT_FREE_BOOTSTRAP, where no fault is injected.
The schema registry is at SCHEMA_REGISTRY_URL, and the HTTP API for records is at REST_PROXY_URL.
A file named highwater-test.toml in your project can set defaults for the flags.

The exit code is normally that of your command. It is 1 in these cases:
  with --seeds, a run fails or no seed passes
  with --replay, your command passes, but the file's faults did not hit the code under test
  with either flag, your command passes, but a Highwater fixture reports that the faults made a test fail")]
pub(super) struct TestArgs {
    /// The number of nodes [default: 1, or the number in the replay file]
    #[arg(long, value_name = "N")]
    nodes: Option<i32>,
    /// The id of the first node [default: 1]
    #[arg(long, value_name = "ID")]
    first_node_id: Option<i32>,
    /// The port of the first node, such as 9092; further nodes use the next higher ports [default: free ports]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Create this topic before the command starts; may be repeated
    #[arg(long = "topic", value_name = "NAME[:PARTITIONS]", value_parser = values::topic)]
    topics: Vec<(String, i32)>,
    /// Also pass the cluster's address in this environment variable. A template may contain {bootstrap}, {host},
    /// {port} and {fault_free_bootstrap}; may be repeated
    #[arg(long = "env", value_name = "NAME[=TEMPLATE]", value_parser = Variable::parse)]
    variables: Vec<Variable>,
    /// Run this shell command alongside the tests, and restart it whenever a fault kills it; may be repeated
    #[arg(long = "service", value_name = "COMMAND", value_parser = ServiceCommand::parse)]
    services: Vec<ServiceCommand>,
    /// Require TLS, with a certificate generated for this run
    #[arg(long)]
    tls: bool,
    /// Require clients to authenticate with these credentials, by PLAIN or SCRAM
    #[arg(long, value_name = "USER:PASSWORD", value_parser = secured::account)]
    credentials: Option<Account>,
    /// Serve the web UI of the cluster, and print its address
    #[arg(long, conflicts_with = "seeds")]
    web_ui: bool,
    /// Keep the cluster and its web UI running after a failure, until you press Enter
    #[arg(long, conflicts_with_all = ["seeds", "serve"])]
    keep_open: bool,
    /// Run the command once for each seed in this range (B is excluded), or for a single seed. A seed is a number
    /// that determines which faults are injected
    #[arg(long, alias = "seed", value_name = "A..B", value_parser = values::seeds, conflicts_with = "replay")]
    seeds: Option<Range<u64>>,
    /// Do not inject faults of this kind, such as refuse-non-retriable or more-partitions; may be repeated
    #[arg(long, value_name = "KIND", value_parser = values::kind, value_delimiter = ',', requires = "seeds")]
    without: Vec<String>,
    /// Do not inject faults into matching requests, such as client=shop or request=Produce,topic=orders;
    /// may be repeated
    #[arg(long, value_name = "REQUESTS", requires = "seeds")]
    spare: Vec<Selector>,
    /// Inject faults only into matching requests; may be repeated
    /// [default: all requests; with --service, the service's requests]
    #[arg(long, value_name = "REQUESTS", requires = "seeds")]
    only: Vec<Selector>,
    /// Also inject faults that your client library cannot recover from with its default settings
    #[arg(long, requires = "seeds")]
    beyond_client_limits: bool,
    /// Continue with the remaining seeds after a failure
    #[arg(long, requires = "seeds")]
    keep_going: bool,
    /// Save a failed seed with all its faults, and skip the extra runs that find out which faults cause the failure.
    /// The command is still repeated without faults, to detect flaky tests
    #[arg(long, requires = "seeds")]
    no_shrink: bool,
    /// Inject the faults saved in this file. If the run fails, repeat it with and without the faults
    #[arg(long, value_name = "FILE")]
    replay: Option<PathBuf>,
    /// Run this many seeds in parallel; parallel runs of the command must not share files or ports [default: 1]
    #[arg(short, long, value_name = "N", requires = "seeds")]
    jobs: Option<NonZeroUsize>,
    /// The time limit of one run, such as 90s, or none for no limit
    /// [default: 1 hour; for a seed and its replay, 2 minutes plus 10 times the duration of a run without faults]
    #[arg(long, value_name = "TIME", value_parser = values::timeout)]
    timeout: Option<Timeout>,
    /// Write a timeline (an HTML page that shows the requests) for passing runs as well as failed runs
    #[arg(long)]
    timeline: bool,
    /// The directory for timelines, output and replay files [default: highwater-test]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Write a JUnit XML report, with a test case for each seed
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Override a broker setting; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = values::setting)]
    set: Vec<(String, String)>,
    /// For test fixtures: print the cluster's addresses as JSON, and run the cluster until standard input is closed
    #[arg(long, conflicts_with_all = ["command", "seeds", "timeout", "timeline", "out", "junit", "variables", "services"])]
    serve: bool,
    /// The command and its arguments
    #[arg(value_name = "COMMAND", last = true, required_unless_present = "serve")]
    command: Vec<OsString>,
    /// The explicit flags that a replay needs and that its file does not hold, quoted for a shell.
    #[arg(skip)]
    replay_flags: Vec<String>,
}

impl TestArgs {
    fn out(&self) -> &Path {
        self.out.as_deref().unwrap_or(Path::new(Timeline::DIRECTORY))
    }

    fn jobs(&self) -> usize {
        self.jobs.map_or(1, NonZeroUsize::get)
    }

    fn should_target_services(&self) -> bool {
        !self.services.is_empty() && self.only.is_empty()
    }

    fn flags_for_replay(&self) -> Vec<String> {
        let port = self.port.iter().map(|port| ("--port", port.to_string()));
        let topics = self.topics.iter().map(|(name, partitions)| ("--topic", format!("{name}:{partitions}")));
        let variables = self.variables.iter().map(|variable| ("--env", variable.to_string()));
        let services = self.services.iter().map(|service| ("--service", service.to_string()));
        let credentials =
            self.credentials.iter().map(|it| ("--credentials", format!("{}:{}", it.user(), it.password())));
        let all = port.chain(topics).chain(variables).chain(services).chain(credentials);
        let tls = self.tls.then(|| "--tls".to_owned());
        all.map(|(flag, value)| format!("{flag} {}", shell_quote(&value))).chain(tls).collect()
    }

    /// Call this before the defaults are applied, since they serve sweeps too.
    fn warn_about_ignored_flags(&self) {
        let Some(replay) = &self.replay else { return };
        let flags =
            [("--spare", self.spare.len()), ("--only", self.only.len()), ("--without", self.without.len())];
        for (flag, _) in flags.into_iter().filter(|(_, values)| *values > 0) {
            note(format!(
                "warning: --replay ignores {flag}: to leave out a fault, remove it from {}, or use {flag} with --seeds",
                replay.display()
            ));
        }
    }

    /// The flags override the replay file.
    fn setup(&self, mut setup: Setup) -> Result<(Setup, ClientSettings), CliError> {
        setup.nodes = self.nodes.unwrap_or(setup.nodes);
        setup.first_node_id = self.first_node_id.or(setup.first_node_id);
        setup.port = self.port.or(setup.port);
        setup.topics.extend(self.topics.iter().cloned());
        setup.settings.extend(self.set.iter().cloned());
        // A replay file has the selectors of its sweep. Others would change which request is the nth.
        if self.seeds.is_some() {
            setup.spare.clone_from(&self.spare);
            setup.only =
                if self.should_target_services() { vec![Selector::service()] } else { self.only.clone() };
        }
        setup.check().map_err(CliError::usage)?;
        if has_fixed_port(&setup) && self.seeds.is_some() && self.jobs() > 1 {
            return Err(CliError::usage(
                "parallel clusters cannot share a port: omit --port, or use --jobs 1",
            ));
        }
        let (access, clients) = secured::prepare(self)?;
        setup.access = access;
        setup.access.has_page = self.web_ui || self.keep_open;
        Ok((setup, clients))
    }
}

fn has_fixed_port(setup: &Setup) -> bool {
    setup.port.is_some_and(|port| port > 0)
}

pub(super) fn run(explicit: &TestArgs, output: Output) -> Result<ExitCode, CliError> {
    junit::remove_previous(explicit.junit.as_deref())?;
    let replay = explicit.replay.as_ref().map(Setup::read).transpose().map_err(CliError::usage)?;
    explicit.warn_about_ignored_flags();
    if explicit.serve {
        let (setup, clients) = explicit.setup(replay.unwrap_or_default())?;
        return serve::run(setup, &clients).map(|()| ExitCode::SUCCESS);
    }
    let mut args = TestArgs { replay_flags: explicit.flags_for_replay(), ..explicit.clone() };
    defaults::apply(&mut args, replay.as_ref())?;
    // The defaults file can name a report too.
    junit::remove_previous(args.junit.as_deref())?;
    let (setup, clients) = args.setup(replay.unwrap_or_default())?;
    let replay_timeout = setup.timeout_ms.map(Duration::from_millis);
    let timeout = args.timeout.unwrap_or(Timeout::After(replay_timeout.unwrap_or(DEFAULT_TIMEOUT)));
    let interruption = args.seeds.is_some().then(Interruption::listen).transpose()?;
    let runner = Runner {
        args: &args,
        clients: &clients,
        timeout,
        interruption: interruption.as_ref(),
        should_capture_output: args.seeds.is_some() || output.is_json(),
        expected_failures: &SortedSet::new(),
    };
    let (verdict, code, web_ui) = match args.seeds.clone() {
        Some(seeds) => {
            let mut verdict = runner.unless_interrupted(search::run(runner, &setup, seeds))?;
            match runner.interruption.and_then(Interruption::exit_code) {
                Some(code) => {
                    verdict
                        .cases
                        .push(junit::Case::failed_sweep("interrupted", "Only finished seeds count."));
                    (Verdict { passed: false, interrupted: true, ..verdict }, code, None)
                }
                None => (verdict, 1, None),
            }
        }
        None => single::run(runner, &setup)?,
    };
    // The verdict comes first: it must not get lost with a report that cannot be written.
    output.print(&verdict, Verdict::to_string)?;
    if let Some(path) = &args.junit {
        junit::write(path, &verdict)?;
    }
    if let Some(web_ui) = web_ui
        && !verdict.passed
    {
        web_ui.keep_open()?;
    }
    Ok(ExitCode::from(if verdict.passed { 0 } else { code }))
}

//! `highwater test`: runs a command against a fresh cluster, with faults that can be repeated.

mod advice;
mod child;
mod control;
mod defaults;
mod interruption;
mod junit;
mod page;
mod search;
mod secured;
mod serve;
mod shrink;
mod supervisor;
mod tally;
mod trial;
mod values;
mod variables;
mod verdict;

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::output::note;
use highwater_core::config::ConfigMap;
use highwater_operations::CliError;
use highwater_test::access::Account;
use highwater_test::{Selector, Setup, Timeline};
use interruption::Interruption;
use page::Page;
use secured::ClientSettings;
use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use supervisor::ServiceCommand;
use trial::Trials;
use values::Limit;
use variables::Variable;
use verdict::{Verdict, quoted};

/// The timeout for a run whose normal duration is unknown.
const FIRST_LIMIT: Duration = Duration::from_secs(3600);

/// Flags of `highwater test`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:
  highwater test -- pytest tests/
      runs the tests against a fresh broker
  highwater test --nodes 3 --seeds 0..50 -- pytest tests/orders
      runs them fifty times with faults, and removes the faults that a failure does not need
  highwater test --replay highwater-test/seed-7.toml -- pytest tests/orders
      runs them with those faults again
  highwater test --seeds 0..50 --env BROKERS --service 'python billing.py' -- pytest
      also runs a service, and kills it between two of its requests

The command finds the cluster in HIGHWATER_BOOTSTRAP, KAFKA_BOOTSTRAP_SERVERS, SPRING_KAFKA_BOOTSTRAP_SERVERS and KAFKA_BROKERS.
Its schema registry is at SCHEMA_REGISTRY_URL, and it takes records over HTTP at REST_PROXY_URL.
The file highwater-test.toml of your project can hold defaults for the flags.
The exit code is the command's. With --seeds it is 1 if a run fails, or if no seed causes a fault.")]
pub(super) struct TestArgs {
    /// How many nodes the cluster has [default: 1, or as the replay file says]
    #[arg(long, value_name = "N")]
    nodes: Option<i32>,
    /// The id of the first node [default: 1]
    #[arg(long, value_name = "ID")]
    first_node_id: Option<i32>,
    /// The port of the first node, such as 9092; the others take the ports after it [default: free ports]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Create this topic before the command starts; may be repeated
    #[arg(long = "topic", value_name = "NAME[:PARTITIONS]", value_parser = values::topic)]
    topics: Vec<(String, i32)>,
    /// Give the command the cluster's address in this variable, too. A template may have {bootstrap}, {host} and {port}; may be repeated
    #[arg(long = "env", value_name = "NAME[=TEMPLATE]", value_parser = Variable::parse)]
    variables: Vec<Variable>,
    /// Run this shell command beside the test. Faults may kill it, and it starts again; may be repeated
    #[arg(long = "service", value_name = "COMMAND", value_parser = ServiceCommand::parse)]
    services: Vec<ServiceCommand>,
    /// Require TLS of clients, with a certificate made for this run
    #[arg(long)]
    tls: bool,
    /// Require clients to authenticate with these credentials, by PLAIN or SCRAM
    #[arg(long, visible_alias = "credentials", value_name = "USER:PASSWORD", value_parser = secured::account)]
    login: Option<Account>,
    /// Serve the web UI of the cluster, and print its address
    #[arg(long, visible_alias = "web-ui", conflicts_with = "seeds")]
    page: bool,
    /// Keep the cluster and its web UI after a failure, until you press Enter
    #[arg(long, conflicts_with_all = ["seeds", "serve"])]
    keep_open: bool,
    /// Run once with the faults of each seed from A to before B, or of one seed
    #[arg(long, alias = "seed", value_name = "A..B", value_parser = values::seeds, conflicts_with = "replay")]
    seeds: Option<Range<u64>>,
    /// Inject no fault of this kind, such as refuse-for-good or more-partitions; may be repeated
    #[arg(long, value_name = "KIND", value_parser = values::kind, value_delimiter = ',', requires = "seeds")]
    without: Vec<String>,
    /// Inject no fault into these requests, such as client=shop or request=Produce,topic=orders; may be repeated
    #[arg(long, value_name = "REQUESTS", requires = "seeds")]
    spare: Vec<Selector>,
    /// Inject faults only into these requests; may be repeated [default: all, or those of --service]
    #[arg(long, value_name = "REQUESTS", requires = "seeds")]
    only: Vec<Selector>,
    /// Also inject faults that a client library does not survive with its default settings
    #[arg(long, requires = "seeds")]
    beyond_client_limits: bool,
    /// Try all seeds, also after one has failed
    #[arg(long, requires = "seeds")]
    keep_going: bool,
    /// Save a failure with all its faults, and do not replay it
    #[arg(long, requires = "seeds")]
    no_shrink: bool,
    /// Run with the faults of this file
    #[arg(long, value_name = "FILE")]
    replay: Option<PathBuf>,
    /// Run so many seeds at a time; the command must share no files or ports between its runs [default: 1]
    #[arg(short, long, value_name = "N", requires = "seeds")]
    jobs: Option<NonZeroUsize>,
    /// A run that takes longer fails, such as 90s, or none [default: 1 hour; for a seed and its replay, 2 minutes and 10 times the run without faults]
    #[arg(long, value_name = "TIME", value_parser = values::limit)]
    timeout: Option<Limit>,
    /// Write the timeline of runs that pass, too
    #[arg(long)]
    timeline: bool,
    /// Where timelines and replay files go [default: highwater-test]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Write a report in JUnit's XML, with a test case for each seed
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Change one setting of the brokers; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = values::setting)]
    set: Vec<(String, String)>,
    /// For fixtures: print the cluster's addresses as JSON, and serve until standard input ends
    #[arg(long, conflicts_with_all = ["command", "seeds", "timeout", "timeline", "out", "junit", "variables", "services"])]
    serve: bool,
    /// The command and its arguments
    #[arg(value_name = "COMMAND", last = true, required_unless_present = "serve")]
    command: Vec<OsString>,
    /// The typed flags that a replay needs and that its file does not hold, quoted for a shell.
    #[arg(skip)]
    replay_flags: Vec<String>,
    /// What clients need for --tls and --login.
    #[arg(skip)]
    client_variables: ConfigMap,
}

impl TestArgs {
    fn out(&self) -> &Path {
        self.out.as_deref().unwrap_or(Path::new(Timeline::DIRECTORY))
    }

    fn jobs(&self) -> usize {
        self.jobs.map_or(1, NonZeroUsize::get)
    }

    fn aims_at_services(&self) -> bool {
        !self.services.is_empty() && self.only.is_empty()
    }

    fn flags_for_replay(&self) -> Vec<String> {
        let port = self.port.iter().map(|port| ("--port", port.to_string()));
        let topics = self.topics.iter().map(|(name, partitions)| ("--topic", format!("{name}:{partitions}")));
        let variables = self.variables.iter().map(|variable| ("--env", variable.to_string()));
        let services = self.services.iter().map(|service| ("--service", service.to_string()));
        let login = self.login.iter().map(|it| ("--login", format!("{}:{}", it.user(), it.password())));
        let all = port.chain(topics).chain(variables).chain(services).chain(login);
        let tls = self.tls.then(|| "--tls".to_owned());
        all.map(|(flag, value)| format!("{flag} {}", quoted(&value))).chain(tls).collect()
    }

    /// The flags win over the replay file.
    fn setup(&self, mut setup: Setup) -> Result<(Setup, ClientSettings), CliError> {
        setup.nodes = self.nodes.unwrap_or(setup.nodes);
        setup.first_node_id = self.first_node_id.or(setup.first_node_id);
        setup.port = self.port.or(setup.port);
        setup.topics.extend(self.topics.iter().cloned());
        setup.settings.extend(self.set.iter().cloned());
        // A replay file has the selectors of its sweep. Others would change which request is the nth.
        if self.seeds.is_some() {
            setup.spare.clone_from(&self.spare);
            setup.only = if self.aims_at_services() { vec![Selector::service()] } else { self.only.clone() };
        }
        setup.check().map_err(CliError::usage)?;
        if setup.port.is_some_and(|port| port > 0) && self.seeds.is_some() && self.jobs() > 1 {
            return Err(CliError::usage(
                "only one cluster at a time can have a port: leave out --port, or write --jobs 1",
            ));
        }
        let (access, clients) = secured::prepare(self.tls, self.login.as_ref())?;
        setup.access = access;
        setup.access.has_page = self.page || self.keep_open;
        Ok((setup, clients))
    }
}

pub(super) fn run(typed: &TestArgs, output: Output) -> Result<ExitCode, CliError> {
    let replay = typed.replay.as_ref().map(Setup::read).transpose().map_err(CliError::usage)?;
    if typed.serve {
        let (setup, clients) = typed.setup(replay.unwrap_or_default())?;
        return serve::run(setup, &clients).map(|()| ExitCode::SUCCESS);
    }
    let mut args = TestArgs { replay_flags: typed.flags_for_replay(), ..typed.clone() };
    defaults::fill(&mut args, replay.as_ref())?;
    let (setup, clients) = args.setup(replay.unwrap_or_default())?;
    // The rest of `clients` keeps their files until this function ends.
    let args = &TestArgs { client_variables: clients.variables, ..args };
    let limit_of_replay = setup.timeout_ms.map(Duration::from_millis);
    let limit = args.timeout.unwrap_or(Limit::Of(limit_of_replay.unwrap_or(FIRST_LIMIT)));
    let interruption = args.seeds.is_some().then(Interruption::listen).transpose()?;
    let trials = Trials {
        args,
        limit,
        interruption: interruption.as_ref(),
        capture_output: args.seeds.is_some() || output.is_json(),
    };
    let (verdict, code, page) = match args.seeds.clone() {
        Some(seeds) => {
            let mut verdict = trials.unless_interrupted(search::run(trials, &setup, seeds))?;
            match trials.interruption.and_then(Interruption::exit_code) {
                Some(code) => {
                    verdict.cases.push(junit::Case::interrupted());
                    (Verdict { passed: false, interrupted: true, ..verdict }, code, None)
                }
                None => (verdict, 1, None),
            }
        }
        None => once(trials, &setup)?,
    };
    // The verdict comes first: it must not get lost with a report that cannot be written.
    output.print(&verdict, Verdict::to_string)?;
    if let Some(path) = &args.junit {
        junit::write(path, &verdict)?;
    }
    if let Some(page) = page
        && args.keep_open
        && !verdict.passed
    {
        page.keep_open()?;
    }
    Ok(ExitCode::from(if verdict.passed { 0 } else { code }))
}

fn once(trials: Trials<'_>, setup: &Setup) -> Result<(Verdict, u8, Option<Page>), CliError> {
    let trial = trials.run(setup)?;
    let met = trial.all_faults();
    let mut unmet: Vec<_> = setup.troubles.iter().filter(|fault| !met.contains(fault)).cloned().collect();
    unmet.extend(trial.unmet_of_tests());
    for fault in &unmet {
        note(fault.as_unmet());
    }
    let mut verdict = Verdict::of(trials.args, &trial, None, "timeline")?;
    verdict.cases = vec![junit::Case::of("the command", &verdict, trial.took)];
    Ok((Verdict { unmet, ..verdict }, trial.end.code(), trial.page))
}

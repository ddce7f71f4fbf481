//! One run of the command against one fresh cluster.

use super::child::{End, Family};
use super::{CliError, control};
use highwater_core::sorted::SortedSet;
use highwater_test::{Cluster, Options, Runner, Timeline, Trouble};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::unix::fs::FileExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Ours; Quarkus and Micronaut; Spring Boot; a habit of services in Node.js and Go.
const BOOTSTRAP_VARIABLES: [&str; 4] =
    ["HIGHWATER_BOOTSTRAP", "KAFKA_BOOTSTRAP_SERVERS", "SPRING_KAFKA_BOOTSTRAP_SERVERS", "KAFKA_BROKERS"];
const OUTPUT_BYTES_MAX: u64 = 16 << 20;

/// How the command is run.
#[derive(Clone, Copy)]
pub(super) struct Trials<'a> {
    pub(super) command: &'a [OsString],
    pub(super) timeout: Option<Duration>,
    /// If not, the command has this process's input and output.
    pub(super) keeps_output: bool,
}

pub(super) struct Trial {
    pub(super) end: End,
    pub(super) took: Duration,
    pub(super) output: Option<String>,
    /// Of the clusters that were used. If tests have said that they failed, only theirs.
    pub(super) timelines: Vec<Timeline>,
}

impl Trials<'_> {
    pub(super) fn run(&self, options: &Options) -> Result<Trial, CliError> {
        let began = Instant::now();
        let cluster = Arc::new(Cluster::start_with(options.clone()).map_err(CliError::new)?);
        let runner = Runner::start(options).map_err(CliError::new)?;
        let output = self.keeps_output.then(tempfile::tempfile).transpose()?;
        let mut command = Command::new(&self.command[0]);
        command.args(&self.command[1..]).envs(BOOTSTRAP_VARIABLES.map(|name| (name, cluster.bootstrap())));
        command.env(Runner::VARIABLE, runner.address().to_string());
        if let Some(file) = &output {
            command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file.try_clone()?);
        }
        let (end, mut timelines) = control::serve(&cluster, async |url| {
            command.env("HIGHWATER_TEST_URL", url);
            let mut family = Family::start(command, output.is_none() && io::stdin().is_terminal())?;
            Ok((family.wait(self.timeout).await?, runner.finish()))
        })?;
        timelines.insert(0, cluster.timeline());
        let names_failures = end.code() != 0 && timelines.iter().any(|it| it.failed_test.is_some());
        timelines.retain(|it| {
            if names_failures {
                it.failed_test.is_some()
            } else {
                it.steps.iter().any(|step| step.request.is_some())
            }
        });
        Ok(Trial {
            end,
            took: began.elapsed(),
            output: output.as_ref().map(read_end).transpose()?,
            timelines,
        })
    }
}

impl Trial {
    pub(super) fn has_passed(&self) -> bool {
        self.end.code() == 0
    }

    /// Those that happened. One that met several clusters stands once.
    pub(super) fn troubles(&self) -> Vec<Trouble> {
        let mut all = Vec::<Trouble>::new();
        for timeline in &self.timelines {
            let known: SortedSet<_> = all.iter().cloned().collect();
            all.extend(timeline.troubles.iter().filter(|trouble| !known.contains(trouble)).cloned());
        }
        all
    }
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

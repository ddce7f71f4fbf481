//! The object store that a restore reads.

use super::{RestoreArgs, now, telling};
use clap::Args;
use highwater_broker::config::Loader;
use highwater_cli_common::output::{bytes, note};
use highwater_cli_common::settings;
use highwater_core::ids::TopicId;
use highwater_core::metadata::restoration::Survey;
use highwater_core::time::Timestamp;
use highwater_report::random::random;
use highwater_report::{CliError, datetime};
use highwater_tier::backup::{self, Backup, BackupName};
use highwater_tier::claim::{self, Claim};
use highwater_tier::restore::{self, Chosen, Options, Plan, Progress, Scope};
use highwater_tier::store::Store;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Flags that name the store. None of them takes a secret.
#[derive(Debug, Args)]
pub(super) struct StoreArgs {
    /// The store, as in highwater.tiering.url: file:///PATH, s3://BUCKET/PREFIX, gs://... or az://...
    #[arg(value_name = "URL")]
    url: Option<String>,
    /// Take the store, its endpoint and its keys from this settings file of a node
    #[arg(long, value_name = "FILE")]
    node_config: Option<PathBuf>,
    /// Reach the store here, as with highwater.tiering.endpoint
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// The region of the bucket, as with highwater.tiering.region
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
}

/// An open store.
pub(super) struct Source {
    pub(super) url: String,
    pub(super) store: Arc<dyn Store>,
    /// What the plan has read.
    pub(super) progress: Progress,
}

impl Source {
    /// Reads the settings as a node does: a flag is stronger than a variable, and a variable is stronger than the file.
    pub(super) fn open(args: &StoreArgs) -> Result<Self, CliError> {
        let mut loader = Loader::new();
        if let Some(path) = &args.node_config {
            loader = loader.file(path).map_err(CliError::usage)?;
        }
        loader = settings::environment(loader)?;
        for (flag, setting, value) in [
            ("URL", "highwater.tiering.url", &args.url),
            ("--endpoint", "highwater.tiering.endpoint", &args.endpoint),
            ("--region", "highwater.tiering.region", &args.region),
        ] {
            if let Some(value) = value {
                loader = loader.flag(flag, setting, value);
            }
        }
        let Some(settings) = loader.finish().map_err(CliError::usage)?.broker.tiering.store else {
            return Err(CliError::usage(
                "no store is named: give its URL, such as file:///mnt/highwater, or a node's settings with --node-config FILE",
            ));
        };
        let store = highwater_store::open(&settings).map_err(CliError::usage)?;
        Ok(Self { url: settings.url, store, progress: Progress::default() })
    }

    /// Runs requests to the store. `what` says what they do.
    pub(super) async fn ask<T, E: Display>(
        &self,
        what: &str,
        requests: impl Future<Output = Result<T, E>>,
    ) -> Result<T, CliError> {
        let done = telling(|| format!("{what} in {}", self.url), requests).await;
        done.map_err(|error| CliError::new(format!("{what} in {} has failed: {error}", self.url)))
    }

    /// The claim of the cluster that has the store now.
    pub(super) async fn claim(&self) -> Result<Claim, CliError> {
        let newest = self.ask("reading the claims", claim::newest(&*self.store, None)).await?;
        newest.ok_or_else(|| {
            CliError::new(format!(
                "no cluster has ever written to {}\n  the URL has to be the old cluster's highwater.tiering.url, with its prefix",
                self.url
            ))
        })
    }

    /// The names of all backups, the oldest first.
    pub(super) async fn names(&self) -> Result<Vec<BackupName>, CliError> {
        self.ask("listing the backups", backup::list(&*self.store)).await
    }

    /// The newest readable backup at or before a time.
    pub(super) async fn backup(&self, at: Option<Timestamp>) -> Result<Chosen, CliError> {
        let names = self.names().await?;
        let chosen =
            self.ask("reading the newest backup", restore::newest_backup(&*self.store, &names, at)).await?;
        let chosen = chosen.ok_or_else(|| self.lacks("no readable backup", &names, at))?;
        tell_unreadable(&chosen);
        Ok(chosen)
    }

    /// The newest backup that has a topic of this name whose id `is_wanted`, and that id.
    pub(super) async fn backup_with_topic(
        &self,
        at: Option<Timestamp>,
        name: &str,
        is_wanted: &(dyn Fn(TopicId) -> bool + Sync),
    ) -> Result<(Chosen, TopicId), CliError> {
        let names = self.names().await?;
        let what = format!("searching {} backups for the topic {name}", names.len());
        let found =
            self.ask(&what, restore::deleted_topic(&*self.store, &names, at, name, is_wanted)).await?;
        let found =
            found.ok_or_else(|| self.lacks(&format!("no backup with a deleted topic {name}"), &names, at))?;
        tell_unreadable(&found.0);
        Ok(found)
    }

    fn lacks(&self, what: &str, names: &[BackupName], at: Option<Timestamp>) -> CliError {
        let when = at.map(|at| format!(" at or before {}", datetime::format(at))).unwrap_or_default();
        let times = || names.iter().map(|name| name.time);
        let kept = match times().min().zip(times().max()) {
            Some((oldest, newest)) => {
                format!("its backups reach from {} to {}", datetime::format(oldest), datetime::format(newest))
            }
            None => "the cluster that claimed it has not written one".to_owned(),
        };
        CliError::new(format!("{} has {what}{when}\n  {kept}", self.url))
    }

    /// Plans a restore into the surveyed cluster.
    pub(super) async fn plan(
        &self,
        args: &RestoreArgs,
        backup: &Backup,
        scope: Scope<'_>,
        generation: u32,
        survey: &Survey,
    ) -> Result<Plan, CliError> {
        let options = Options {
            generation,
            metadata_offset: survey.metadata_offset,
            compacts_by_default: survey.compacts_by_default,
            downloads_all: args.download,
            checks_all: args.dry_run,
            now: now(),
            random: u64::from_le_bytes(random()?),
        };
        let progress = &self.progress;
        let how_far = || {
            let (done, all) = (progress.partitions_done.load(Relaxed), progress.partitions.load(Relaxed));
            let read = bytes(progress.bytes.load(Relaxed));
            format!("checking the backup in {}: {done} of {all} partitions are done, {read} read", self.url)
        };
        let planned = telling(how_far, restore::plan(&*self.store, backup, scope, options, progress)).await;
        planned.map_err(|error| CliError::new(format!("the backup in {} cannot be read: {error}", self.url)))
    }
}

fn tell_unreadable(chosen: &Chosen) {
    for why in &chosen.unreadable {
        note(format!("warning: a newer backup is passed over: {why}"));
    }
}

//! The object store that a restore reads, and the one that it copies into.

use super::{RestoreArgs, check_damage, telling};
use crate::cli::settings;
use clap::Args;
use highwater_broker::config::ConfigLoader;
use highwater_cli_common::output::{bytes, note};
use highwater_core::ids::TopicId;
use highwater_core::metadata::is_internal;
use highwater_core::metadata::restoration::RestoreTargetSummary;
use highwater_core::time::Timestamp;
use highwater_report::{CliError, datetime};
use highwater_tier::backup::{self, BackupName, MetadataBackup};
use highwater_tier::ownership::{self, OwnershipMarker};
use highwater_tier::restore::{
    self, CopyParams, RestoreOptions, RestorePlan, RestoreProgress, RestoreScope, SelectedBackup,
};
use highwater_tier::store::Store;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Flags that name the store. None of them takes a secret.
#[derive(Clone, Debug, Args)]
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
    pub(super) progress: RestoreProgress,
}

impl Source {
    /// Reads the settings as a node does: a flag is stronger than a variable, and a variable is stronger than the file.
    pub(super) fn open(args: &StoreArgs) -> Result<Self, CliError> {
        let mut loader = ConfigLoader::new();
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
        Ok(Self { url: settings.url, store, progress: RestoreProgress::default() })
    }

    /// The surveyed cluster's own store, for `--read-only`. Without settings of its own it is reached as the source is.
    pub(super) fn of_cluster(args: &RestoreArgs, survey: &RestoreTargetSummary) -> Result<Self, CliError> {
        let Some(url) = survey.store_url.clone() else {
            return Err(CliError::new(
                "this cluster has no object store to copy into\n  \
                 start every node with a highwater.tiering.url of its own, such as file:///mnt/staging",
            ));
        };
        Self::open(&match &args.to_node_config {
            Some(file) => {
                StoreArgs { url: Some(url), node_config: Some(file.clone()), endpoint: None, region: None }
            }
            None if url.starts_with("file:") => {
                StoreArgs { url: Some(url), node_config: None, endpoint: None, region: None }
            }
            None => StoreArgs { url: Some(url), ..args.store.clone() },
        })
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
    pub(super) async fn claim(&self) -> Result<OwnershipMarker, CliError> {
        let newest = self.ask("reading the ownership markers", ownership::newest(&*self.store, None)).await?;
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
    pub(super) async fn backup(&self, at: Option<Timestamp>) -> Result<SelectedBackup, CliError> {
        let names = self.names().await?;
        let chosen =
            self.ask("reading the newest backup", restore::newest_backup(&*self.store, &names, at)).await?;
        let chosen = chosen.ok_or_else(|| self.lacks("no readable backup", &names, at))?;
        tell_unreadable(&chosen);
        Ok(chosen)
    }

    /// The topic that a name means, and the newest backup that has it. `current` is the topic that has the name now.
    ///
    /// With a time it is the topic that had the name last before then. Without one it is the deleted topic, if there is one.
    pub(super) async fn backup_with_topic(
        &self,
        at: Option<Timestamp>,
        name: &str,
        current: Option<TopicId>,
    ) -> Result<(SelectedBackup, TopicId), CliError> {
        let names = self.names().await?;
        let lacks = || self.lacks(&format!("no backup with a topic {name}"), &names, at);
        let what = format!("searching {} backups for the topic {name}", names.len());
        let all = self.ask(&what, restore::topics_with_name(&*self.store, &names, at, name)).await?;
        let deleted = Vec::from_iter(all.iter().filter(|(id, _)| at.is_none() && Some(*id) != current));
        if deleted.len() > 1 {
            let flag =
                |(_, last): &&(TopicId, BackupName)| format!("\n  --at {}", datetime::format(last.time));
            let flags: String = deleted.iter().map(flag).collect();
            return Err(CliError::new(format!(
                "nothing is restored, because {} deleted topics had the name {name}; choose one by its last backup:{flags}",
                deleted.len()
            )));
        }
        let Some((id, _)) = deleted.first().copied().or(all.first()) else {
            let newest = self.backup(at).await.map_err(|_| lacks())?;
            return Err(lacks().suggesting(name, newest.backup.image.topics().map(|topic| &*topic.name)));
        };
        let is_wanted = |found: TopicId| found == *id;
        let found = self
            .ask(&what, restore::newest_backup_with_topic(&*self.store, &names, at, name, &is_wanted))
            .await?;
        let found = found.ok_or_else(lacks)?;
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
            None => "the cluster that owns it has not written one".to_owned(),
        };
        CliError::new(format!("{} has {what}{when}\n  {kept}", self.url))
    }

    /// Plans a restore, with the settings and the permissions of the flags.
    pub(super) async fn plan(
        &self,
        args: &RestoreArgs,
        backup: &MetadataBackup,
        scope: RestoreScope<'_>,
        options: RestoreOptions,
    ) -> Result<RestorePlan, CliError> {
        let progress = &self.progress;
        let how_far = || {
            let (done, all) = (progress.partitions_done.load(Relaxed), progress.partitions.load(Relaxed));
            let read = bytes(progress.bytes.load(Relaxed));
            format!("checking the backup in {}: {done} of {all} partitions are done, {read} read", self.url)
        };
        let planned = telling(how_far, restore::plan(&*self.store, backup, scope, options, progress)).await;
        let mut plan = planned
            .map_err(|error| CliError::new(format!("the backup in {} cannot be read: {error}", self.url)))?;
        plan.restoration.conditions.allow_weaker_settings = args.allow_weaker_settings;
        for topic in plan.restoration.topics.iter_mut().filter(|topic| !is_internal(&topic.name)) {
            topic.settings.extend(args.settings.iter().cloned());
        }
        Ok(plan)
    }

    /// Copies the objects of a plan into a store. Fails if that finds damage which the operator has not allowed.
    pub(super) async fn copy(
        &self,
        args: &RestoreArgs,
        plan: &mut RestorePlan,
        to: &Self,
        options: RestoreOptions,
    ) -> Result<(), CliError> {
        let progress = &self.progress;
        let how_far =
            || format!("copying records to {}: {} read", to.url, bytes(progress.bytes.load(Relaxed)));
        let copying = CopyParams { source: &*self.store, target: &*to.store, options, progress };
        telling(how_far, plan.copy(copying)).await.map_err(|error| {
            CliError::new(format!("nothing is restored, because copying to {} has failed: {error}", to.url))
        })?;
        check_damage(args, plan).map_err(|error| {
            error.context("the owner's retention may have deleted objects during the copy, and a new run takes a newer backup")
        })
    }
}

fn tell_unreadable(chosen: &SelectedBackup) {
    for why in &chosen.unreadable {
        note(format!("warning: a newer backup is passed over: {why}"));
    }
}

//! Opens the object store that a restore reads, and the one that it copies into.

use crate::cli::settings;
use clap::Args;
use highwater_broker::config::ConfigLoader;
use highwater_command_support::output::note;
use highwater_core::config::StoreSettings;
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_tier::relocation::MoveNotice;
use highwater_tier::restore::command::RestoreStore;
use std::path::PathBuf;

/// Flags that name the store. None of them takes a secret.
#[derive(Clone, Debug, Args)]
pub(in crate::cli) struct StoreArgs {
    /// The URL of the object store, in the same form as the setting highwater.tiering.url. Use `file:///PATH`,
    /// `s3://BUCKET/PREFIX`, or a URL that starts with `gs://` or `az://`
    #[arg(value_name = "URL")]
    url: Option<String>,
    /// Read the object store's URL, endpoint and access keys from a node's settings file
    #[arg(long, value_name = "FILE")]
    node_config: Option<PathBuf>,
    /// The endpoint of the object store; equivalent to the setting highwater.tiering.endpoint
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// The region of the bucket; equivalent to the setting highwater.tiering.region
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
}

impl StoreArgs {
    /// Opens the store. As in a node, a flag overrides a variable, and a variable overrides the file.
    pub(in crate::cli) fn open(&self) -> Result<RestoreStore, CliError> {
        self.open_if_named()?.ok_or_else(|| CliError::usage(
            "no store is named: give its URL, such as file:///mnt/highwater, or a node's settings with --node-config FILE",
        ))
    }

    /// Like [`Self::open`], but returns `None` if no flag, variable or file names a store.
    pub(in crate::cli) fn open_if_named(&self) -> Result<Option<RestoreStore>, CliError> {
        let Some(settings) = self.settings()? else { return Ok(None) };
        let store = highwater_store::open(&settings).map_err(CliError::usage)?;
        Ok(Some(RestoreStore::new(settings.url, store)))
    }

    /// Resolves the store's settings. Returns `None` if no flag, variable or file names a store.
    pub(in crate::cli) fn settings(&self) -> Result<Option<StoreSettings>, CliError> {
        let mut loader = ConfigLoader::new();
        if let Some(path) = &self.node_config {
            loader = loader.file(path).map_err(CliError::usage)?;
        }
        loader = settings::environment(loader)?;
        for (flag, setting, value) in [
            ("URL", "highwater.tiering.url", &self.url),
            ("--endpoint", "highwater.tiering.endpoint", &self.endpoint),
            ("--region", "highwater.tiering.region", &self.region),
        ] {
            if let Some(value) = value {
                loader = loader.flag(flag, setting, value);
            }
        }
        Ok(loader.finish().map_err(CliError::usage)?.broker.tiering.store)
    }

    /// Returns these flags for the store at `url`.
    pub(in crate::cli) fn with_url(&self, url: Option<String>) -> Self {
        Self { url, ..self.clone() }
    }

    /// Returns the flags for a second store at `url`. Without `node_config`, a remote store uses the endpoint and keys
    /// of this one.
    pub(in crate::cli) fn for_second_store(&self, url: &str, node_config: Option<PathBuf>) -> Self {
        if node_config.is_none() && !url.starts_with("file:") {
            return self.with_url(Some(url.to_owned()));
        }
        Self { url: Some(url.to_owned()), node_config, endpoint: None, region: None }
    }
}

/// Warns that a store lacks its cluster's latest backups.
pub(in crate::cli) fn warn_of_move(notice: &MoveNotice) {
    note(format!("warning: {}; its later backups are there", describe_move(notice)));
}

/// Returns a clause that states where and when a cluster moved.
pub(in crate::cli) fn describe_move(notice: &MoveNotice) -> String {
    let MoveNotice { cluster_id, url, endpoint, moved_at, .. } = notice;
    let endpoint = endpoint.as_ref().map(|endpoint| format!(" (endpoint {endpoint})")).unwrap_or_default();
    format!("the cluster {cluster_id} moved to {url}{endpoint} at {}", datetime::format(*moved_at))
}

//! The flags that change settings of topics, brokers and groups.

pub use highwater_operations::configs::{BROKER, TOPIC, advice, alter, alter_one, resource, set, unset};

use crate::dry_run::DryRunArgs;
use clap::Args;
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_protocol::messages::IncrementalAlterConfigsRequestAlterableConfig;
use serde::Serialize;

/// Flags that change settings.
#[derive(Debug, Args)]
pub struct ChangeArgs {
    /// Change a setting; may be repeated
    #[arg(short, long = "config", value_name = "NAME=VALUE", value_parser = parse_setting)]
    configs: Vec<(String, String)>,
    /// Reset a setting to the broker's value; may be repeated
    #[arg(short, long = "unset", value_name = "NAME")]
    unset: Vec<String>,
    /// Continue even if a setting's name is unknown
    #[arg(long)]
    pub force: bool,
    /// Whether the cluster only validates the changes.
    #[command(flatten)]
    pub dry_run: DryRunArgs,
}

impl ChangeArgs {
    /// Whether the flags change nothing.
    pub const fn is_empty(&self) -> bool {
        self.configs.is_empty() && self.unset.is_empty()
    }

    /// The operations that the flags ask for.
    pub fn requested(&self) -> Vec<IncrementalAlterConfigsRequestAlterableConfig> {
        let sets = self.configs.iter().map(|(name, value)| set(name, value));
        sets.chain(self.unset.iter().map(|name| unset(name))).collect()
    }

    /// The same changes, for the command's output.
    pub fn summary(&self) -> Changes<'_> {
        let set = self.configs.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        Changes { dry_run: self.dry_run.is_set(), set, unset: &self.unset }
    }
}

/// What was changed, as a command prints it.
#[derive(Debug, Serialize)]
pub struct Changes<'a> {
    dry_run: bool,
    set: SortedMap<&'a str, &'a str>,
    unset: &'a [String],
}

impl Changes<'_> {
    /// Formats the changes as one line. `before` precedes the settings.
    pub fn line(&self, kind: &str, name: &str, before: Option<String>) -> String {
        let verb = if self.dry_run { "could be altered" } else { "altered" };
        let sets = self.set.iter().map(|(name, value)| format!("{name}={value}"));
        let unset = self.unset.iter().map(|name| format!("{name} unset"));
        let changes: Vec<String> = before.into_iter().chain(sets).chain(unset).collect();
        format!("{kind} {name} {verb}: {}\n", changes.join(", "))
    }
}

/// Reads `NAME=VALUE`.
pub fn parse_setting(text: &str) -> Result<(String, String), CliError> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_owned(), value.to_owned())),
        _ => Err(CliError::usage("a setting is NAME=VALUE, such as retention.ms=3600000")),
    }
}

//! `highwater config`: explains settings, shows their values and sources, and changes them on running brokers.

mod running;

pub(super) use running::unknown_name_warnings;

use crate::cli::settings::{self, SettingsArgs};
use clap::{Args, Subcommand, ValueEnum};
use highwater_broker::config::{
    PortAccess, SettingExplanation, TopicSetting, explain, group_settings, topic_settings,
};
use highwater_command_support::Output;
use highwater_command_support::output::{note, table, text};
use highwater_operations::CliError;
use highwater_platform::NodeCredentials;
use serde::Serialize;
use std::path::Path;

/// What to do with settings.
#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Show each setting's value, where the value comes from, and whether the setting has an effect
    Explain(ExplainArgs),
    /// Show the settings of running brokers, of a topic or of a group
    #[command(alias = "describe")]
    Get(running::GetArgs),
    /// Change settings of running brokers, of a topic or of a group
    Set(running::SetArgs),
    /// Undo `config set`: reset settings of running brokers, of a topic or of a group
    Unset(running::UnsetArgs),
}

/// Flags of `highwater config explain`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater config explain --config server.properties
      shows the settings that a broker would have if you started it with this file, and who can access each port
  highwater config explain --changed --config server.properties
      shows only the settings changed by the file, an environment variable or a flag
  highwater config explain retention
      shows the settings whose names contain `retention`
  highwater config explain --class accepted
      shows the Kafka settings that Highwater accepts but ignores
  highwater config explain --topics
      shows the settings of topics
  highwater config explain --groups
      shows the settings of groups")]
pub(super) struct ExplainArgs {
    /// Show only settings with this text in their name
    #[arg(value_name = "TEXT")]
    filter: Option<String>,
    /// Show the settings of topics
    #[arg(long)]
    topics: bool,
    /// Show the settings of groups
    #[arg(long, conflicts_with = "topics")]
    groups: bool,
    /// Show only settings with this level of support in Highwater
    #[arg(long, value_enum)]
    class: Option<ClassFilter>,
    /// Show only the settings changed by the settings file, an environment variable or a flag
    #[arg(long, conflicts_with_all = ["topics", "groups"])]
    changed: bool,
    #[command(flatten)]
    settings: SettingsArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ClassFilter {
    /// Settings that work as in Kafka
    Implemented,
    /// Settings that you can set but that have no effect
    Accepted,
    /// Settings that must keep their default
    Refused,
}

impl ClassFilter {
    fn matches_class(self, class: &str) -> bool {
        match self {
            Self::Implemented => matches!(class, "implemented" | "honoured"),
            Self::Accepted => class == "accepted",
            Self::Refused => class == "refused",
        }
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum Explanations {
    Broker { settings: Vec<SettingExplanation>, doors: Vec<PortAccess>, warnings: Vec<String> },
    Topic { settings: Vec<TopicSetting> },
}

/// Runs the subcommand.
pub(super) fn run(command: &ConfigCommand, output: Output) -> Result<(), CliError> {
    match command {
        ConfigCommand::Explain(args) => run_explain(args, output),
        ConfigCommand::Get(args) => running::run_get(args, output),
        ConfigCommand::Set(args) => running::run_set(args, output),
        ConfigCommand::Unset(args) => running::run_unset(args, output),
    }
}

fn run_explain(args: &ExplainArgs, output: Output) -> Result<(), CliError> {
    let is_selected = |name: &str, class: &str| {
        args.filter.as_ref().is_none_or(|filter| name.contains(filter.as_str()))
            && args.class.is_none_or(|filter| filter.matches_class(class))
    };
    let explanations = if args.topics || args.groups {
        let mut settings = if args.groups { group_settings() } else { topic_settings() };
        settings.retain(|setting| is_selected(setting.name, setting.class));
        Explanations::Topic { settings }
    } else {
        let mut config = settings::load(&args.settings)?;
        config.confine_ports(&[]).map_err(CliError::usage)?;
        NodeCredentials::load(&config, &[]).map_err(CliError::usage)?;
        config.warnings.extend(settings::refused_by_directory(&config));
        let mut settings = explain(&config);
        settings.retain(|setting| {
            is_selected(&setting.name, setting.class) && (!args.changed || setting.source != "default")
        });
        Explanations::Broker { settings, doors: config.access.rows, warnings: config.warnings }
    };
    // A search for particular settings omits the table of listeners.
    let show_listeners = args.filter.is_none() && args.class.is_none();
    output.print(&explanations, |explanations| human(explanations, show_listeners))?;
    let file = args.filter.as_ref().filter(|filter| Path::new(filter).is_file());
    if let Some(file) = file.filter(|_| explanations.is_empty()) {
        note(format!("--config {file} reads settings from that file"));
    }
    Ok(())
}

impl Explanations {
    fn is_empty(&self) -> bool {
        match self {
            Self::Broker { settings, .. } => settings.is_empty(),
            Self::Topic { settings } => settings.is_empty(),
        }
    }
}

fn human(explanations: &Explanations, show_listeners: bool) -> String {
    match explanations {
        Explanations::Broker { settings, doors, warnings } => {
            let mut table = table(["SETTING", "VALUE", "SOURCE", "CLASS", "MEANING"]);
            for setting in settings {
                let value = setting.value.as_deref().unwrap_or("-");
                table.add_row([setting.name.as_str(), value, &setting.source, setting.class, setting.doc]);
            }
            let warnings: String = warnings.iter().map(|warning| format!("warning: {warning}\n")).collect();
            let doors = if show_listeners { format!("\n{}", listener_table(doors)) } else { String::new() };
            format!("{}{doors}{warnings}", listing(settings.len(), &table))
        }
        Explanations::Topic { settings } => {
            let mut table = table(["SETTING", "DEFAULT", "CLASS", "BROKER SETTING", "MEANING"]);
            for setting in settings {
                let broker = setting.broker_settings.join(", ");
                let default = setting.default.unwrap_or("-");
                // JSON has another word for the same class, which programs may rely on.
                let class = if setting.class == "honoured" { "implemented" } else { setting.class };
                table.add_row([setting.name, default, class, &broker, setting.doc]);
            }
            listing(settings.len(), &table)
        }
    }
}

fn listener_table(listeners: &[PortAccess]) -> String {
    let mut table = table(["LISTENER", "ADDRESS", "TLS", "WHO CAN CONNECT", "PERMISSIONS"]);
    for listener in listeners {
        let tls = if listener.has_tls { "yes" } else { "no" };
        table.add_row([
            listener.port.to_string().as_str(),
            &listener.address,
            tls,
            &listener.allowed_callers,
            listener.permissions,
        ]);
    }
    text(&table)
}

fn listing(settings: usize, table: &comfy_table::Table) -> String {
    if settings == 0 { "no setting matches\n".to_owned() } else { text(table) }
}

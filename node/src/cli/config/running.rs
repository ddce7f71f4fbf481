//! `highwater config get`, `set` and `unset`: settings of running brokers, topics and groups (KIP-226, KIP-339).

use super::super::cluster::{BrokerResponses, each_broker};
use crate::cli::backup::disabling;
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::alter::{self, BROKER, TOPIC, parse_setting};
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::{note, table, text};
use highwater_core::config::{
    self as known, ConfigSource, SettingDefinition, SupportLevel, UpdateMode, broker_synonyms, topic_synonyms,
};
use highwater_core::ids::BrokerId;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::CliError;
use highwater_operations::change::{ChangeMode, require_force};
use highwater_operations::client::Client;
use highwater_operations::groups::settings::GROUP;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    IncrementalAlterConfigsRequestAlterableConfig,
};
use serde::Serialize;

/// Whose settings. All brokers', unless one of these is named.
#[derive(Clone, Debug, Args)]
#[group(multiple = false)]
struct WhoseArgs {
    /// Apply the command to this broker only, instead of to all brokers
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    broker: Option<i32>,
    /// Apply the command to this topic's settings
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Apply the command to this group's settings
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
}

/// Flags of `highwater config get`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater config get
      shows the non-default settings of all brokers
  highwater config get retention
      shows the settings whose names contain `retention`, including those that have their default value
  highwater config get --broker 2
  highwater config get --topic orders --all

The SET FOR column shows where each value comes from. In that column, `start` means that the broker read the value \
at startup from its settings file, an environment variable or a flag.")]
pub(in crate::cli) struct GetArgs {
    /// Show only settings whose names contain this text. If the text is the full name of a setting, show only that
    /// setting
    #[arg(value_name = "TEXT")]
    filter: Option<String>,
    #[command(flatten)]
    whose: WhoseArgs,
    /// Also show settings that have their default value
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Flags of `highwater config set`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater config set log.retention.ms=3600000
      changes the setting on all brokers immediately; the change persists across restarts
  highwater config set max.connections=500 --broker 2
  highwater config set retention.ms=3600000 --topic orders
  highwater config set share.delivery.count.limit=8 --group mailers

A broker reads some settings only when it starts. To change those settings, use the broker's settings file, an \
environment variable or a flag. `highwater config explain` lists all settings.")]
pub(in crate::cli) struct SetArgs {
    /// The settings with their new values; a single setting can also be written as NAME VALUE
    #[arg(value_name = "NAME=VALUE", required = true)]
    settings: Vec<String>,
    #[command(flatten)]
    whose: WhoseArgs,
    /// Continue even if a setting's name is unknown, or if the change removes records from the backup
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Flags of `highwater config unset`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater config unset log.retention.ms
      returns each broker to the value that it was started with, or to the default if no value was given
  highwater config unset retention.ms --topic orders")]
pub(in crate::cli) struct UnsetArgs {
    /// The settings to reset
    #[arg(value_name = "NAME", required = true)]
    settings: Vec<String>,
    #[command(flatten)]
    whose: WhoseArgs,
    /// Continue even if a setting's name is unknown, or if the change removes records from the backup
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// The resource that settings belong to.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Resource {
    AllBrokers,
    Broker(i32),
    Topic(String),
    Group(String),
}

impl From<&WhoseArgs> for Resource {
    fn from(args: &WhoseArgs) -> Self {
        match (args.broker, &args.topic, &args.group) {
            (Some(id), ..) => Self::Broker(id),
            (_, Some(topic), _) => Self::Topic(topic.clone()),
            (_, _, Some(group)) => Self::Group(group.clone()),
            _ => Self::AllBrokers,
        }
    }
}

impl Resource {
    /// Fails if the code says that there is no such topic.
    fn check_known(&self, code: ErrorCode) -> Result<(), CliError> {
        match (self, code) {
            (Self::Topic(name), ErrorCode::UnknownTopicOrPartition) => Err(CliError::no_topic(name)),
            _ => Ok(()),
        }
    }

    fn resource(&self) -> (i8, String) {
        match self {
            Self::AllBrokers => (BROKER, String::new()),
            Self::Broker(id) => (BROKER, id.to_string()),
            Self::Topic(topic) => (TOPIC, topic.clone()),
            Self::Group(group) => (GROUP, group.clone()),
        }
    }

    fn definition(&self, name: &str) -> Option<&'static SettingDefinition> {
        match self {
            Self::AllBrokers | Self::Broker(_) => known::BROKER.definition(name),
            Self::Topic(_) => known::TOPIC.definition(name),
            Self::Group(_) => known::GROUP.definition(name),
        }
    }
}

impl std::fmt::Display for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::AllBrokers => f.write_str("all brokers"),
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::Topic(topic) => write!(f, "topic {topic}"),
            Self::Group(group) => write!(f, "group {group}"),
        }
    }
}

/// Runs `highwater config set`.
pub(super) fn run_set(args: &SetArgs, output: Output) -> Result<(), CliError> {
    let settings = match args.settings.as_slice() {
        // Accept `NAME VALUE`, as some other tools do.
        [name, value] if !name.contains('=') => vec![(name.clone(), value.clone())],
        settings => {
            let parsed = settings.iter().map(|setting| parse_setting(setting));
            parsed.collect::<Result<_, _>>()?
        }
    };
    let changes: Vec<_> = settings.iter().map(|(name, value)| alter::set(name, value.as_str())).collect();
    change(&args.connect, &Resource::from(&args.whose), changes, args.dry_run.mode(), args.force, output)
}

/// Runs `highwater config unset`.
pub(super) fn run_unset(args: &UnsetArgs, output: Output) -> Result<(), CliError> {
    let changes = args.settings.iter().map(|name| alter::unset(name)).collect();
    change(&args.connect, &Resource::from(&args.whose), changes, args.dry_run.mode(), args.force, output)
}

#[derive(Serialize)]
struct Changed {
    of: String,
    dry_run: bool,
    set: SortedMap<String, String>,
    unset: Vec<String>,
    /// Warnings about effects that the user may not expect.
    notes: Vec<String>,
}

fn change(
    connect: &ConnectArgs,
    target: &Resource,
    changes: Vec<IncrementalAlterConfigsRequestAlterableConfig>,
    mode: ChangeMode,
    force: bool,
    output: Output,
) -> Result<(), CliError> {
    let dry_run = mode.is_dry_run();
    let changed = connect.run(|client| async move {
        let (kind, name) = target.resource();
        let what = format!("the settings of {target} were not changed");
        let resources = vec![alter::resource(kind, name, changes.clone())];
        let mut risks = unknown_name_warnings(kind, &changes);
        let mut notes = Vec::new();
        match target {
            Resource::AllBrokers => risks.extend(disabling::warning(&client, None, &changes).await),
            Resource::Broker(id) => {
                risks.extend(disabling::warning(&client, Some(BrokerId(*id)), &changes).await);
            }
            // The cluster refuses this change unless `remote.log.delete.on.disable` accepts the loss.
            Resource::Topic(topic) => {
                notes.extend(disabling::tiering_warning(&client, topic, &changes).await);
            }
            Resource::Group(_) => {}
        }
        // The cluster validates a refused change too, because --force does not override the cluster's objections.
        let consent = require_force(force, &risks);
        let results = alter::alter(&client, &what, resources, dry_run || consent.is_err()).await?;
        if let Some(refused) = results.into_iter().find(|response| response.error_code.is_error()) {
            target.check_known(refused.error_code)?;
            let error = CliError::refused(what, refused.error_code, refused.error_message);
            return Err(error.with_suffix(advice(target, &changes, refused.error_code)));
        }
        consent?;
        let names: Vec<&str> = changes.iter().map(|change| change.name.as_str()).collect();
        notes.extend(collect_warnings(&client, target, &names).await);
        notes.extend(risks);
        let (set, unset): (Vec<_>, Vec<_>) = changes.into_iter().partition(|change| change.value.is_some());
        Ok(Changed {
            of: target.to_string(),
            dry_run,
            set: set.into_iter().map(|change| redact(target, change)).collect(),
            unset: unset.into_iter().map(|change| change.name).collect(),
            notes,
        })
    })?;
    output.print(&changed, |changed| {
        let sets = changed.set.iter().map(|(name, value)| format!("{name}={value}"));
        let all: Vec<_> = sets.chain(changed.unset.iter().map(|name| format!("{name} unset"))).collect();
        let verb = if changed.dry_run { "could be changed" } else { "changed" };
        format!("settings of {} {verb}: {}\n", changed.of, all.join(", "))
    })?;
    if !output.is_json() {
        changed.notes.iter().for_each(note);
    }
    Ok(())
}

/// Formats a setting for display. Redacts secrets, because output is often stored.
fn redact(target: &Resource, change: IncrementalAlterConfigsRequestAlterableConfig) -> (String, String) {
    // A listener's own setting has a prefix before the name that the tables know.
    let mut suffixes =
        std::iter::successors(Some(change.name.as_str()), |name| Some(name.split_once('.')?.1));
    let is_secret =
        suffixes.find_map(|name| target.definition(name)).is_none_or(SettingDefinition::is_sensitive);
    (change.name, if is_secret { "[hidden]".to_owned() } else { change.value.unwrap_or_default() })
}

/// What to do about settings that were refused.
fn advice(
    target: &Resource,
    changes: &[IncrementalAlterConfigsRequestAlterableConfig],
    code: ErrorCode,
) -> String {
    let names = || changes.iter().map(|change| change.name.as_str());
    let of_brokers = matches!(target, Resource::AllBrokers | Resource::Broker(_));
    let has =
        |name: &str, update: UpdateMode| target.definition(name).is_some_and(|known| known.update == update);
    if of_brokers && let Some(name) = names().find(|name| has(name, UpdateMode::ReadOnly)) {
        // `log.retention.hours` is read at the start, and `log.retention.ms` at any time.
        let same = broker_synonyms(name).iter().find(|other| !has(other.name, UpdateMode::ReadOnly));
        if let Some(same) = same {
            return format!("\n  {} can be changed at any time, and goes before it", same.name);
        }
        return format!(
            "\n  set it with {name}=.. in the broker's file, the variable {}, or `highwater serve --set {name}=..`, and restart the \
             broker",
            variable(name)
        );
    }
    if *target == Resource::AllBrokers && names().any(|name| has(name, UpdateMode::PerBroker)) {
        return "\n  --broker ID names one".to_owned();
    }
    if let Some(name) = names().find(|name| of_brokers && target.definition(name).is_none()) {
        if let Some(of_all) = topic_synonyms(name).first() {
            return format!("\n  --topic TOPIC sets it for a topic; for all topics it is {}", of_all.name);
        }
        if known::TOPIC.definition(name).is_some() {
            return "\n  --topic TOPIC sets it for a topic".to_owned();
        }
        if known::GROUP.definition(name).is_some() {
            return "\n  --group GROUP sets it for a group".to_owned();
        }
    }
    match (code, target) {
        (ErrorCode::InvalidConfig, Resource::Topic(_)) => alter::advice("topic", code),
        (ErrorCode::InvalidConfig, Resource::Group(_)) => alter::advice("group", code),
        (ErrorCode::InvalidConfig, _) => "\n  `highwater config explain` describes the settings".to_owned(),
        (ErrorCode::BrokerIdNotRegistered, _) => "\n  `highwater cluster nodes` shows the brokers".to_owned(),
        _ => String::new(),
    }
}

/// The variable that a broker reads a setting from.
fn variable(name: &str) -> String {
    let name = name.replace('_', "__").replace('-', "___").replace('.', "_").to_ascii_uppercase();
    if name.starts_with("HIGHWATER_") { name } else { format!("HIGHWATER_{name}") }
}

/// Returns a warning for each unknown name that a cluster accepts without an error. Kafka stores any setting of a
/// broker, and unsets any setting of a topic or group.
pub(in crate::cli) fn unknown_name_warnings(
    resource_type: i8,
    changes: &[IncrementalAlterConfigsRequestAlterableConfig],
) -> Vec<String> {
    let unvalidated = changes.iter().filter(|change| resource_type == BROKER || change.value.is_none());
    let errors = unvalidated.filter_map(|change| match resource_type {
        TOPIC => known::TOPIC.lookup(&change.name).err(),
        GROUP => known::GROUP.lookup(&change.name).err(),
        _ => known::BROKER.lookup(&change.name).err(),
    });
    errors.map(|error| error.to_string()).collect()
}

/// Lists reasons why a change may have no effect: a broker overrides it, or Highwater ignores the setting.
async fn collect_warnings(client: &Client, target: &Resource, names: &[&str]) -> Vec<String> {
    let mut notes = Vec::new();
    let Ok(responses) = describe(client, target, Some(names)).await else { return notes };
    let is_highwater_cluster = is_highwater(client).await;
    for name in names {
        let idle = target.definition(name).is_some_and(|known| known.class == SupportLevel::Accepted);
        if idle && is_highwater_cluster {
            notes.push(format!("{name} is accepted, but has no effect yet"));
        }
        if *target == Resource::AllBrokers {
            let own = |(id, configs): &(BrokerId, Vec<DescribeConfigsResourceResult>)| {
                let config = configs.iter().find(|config| config.name == *name)?;
                let is_own = config.config_source == ConfigSource::DynamicBroker as i8;
                let value = config.value.as_deref().unwrap_or("a value that is not shown");
                is_own.then(|| (*id, value.to_owned()))
            };
            notes.extend(responses.by_broker.iter().filter_map(own).map(|(id, value)| {
                format!("broker {id} has its own {name}, {value}; `config unset {name} --broker {id}` takes it away")
            }));
        }
    }
    notes
}

/// Whether the cluster runs Highwater. Other brokers implement settings that Highwater ignores.
async fn is_highwater(client: &Client) -> bool {
    let names = Some(&["highwater.acks.durable"][..]);
    let id = client.brokers().into_keys().next();
    let request =
        async { Some(describe_one(client, id?, &Resource::Broker(id?.0), names).await.ok()?.len()) };
    request.await.is_some_and(|settings| settings > 0)
}

/// Fetches settings. Each broker reports only its own, but any broker can report those of topics and groups.
async fn describe(
    client: &Client,
    target: &Resource,
    names: Option<&[&str]>,
) -> Result<BrokerResponses<Vec<DescribeConfigsResourceResult>>, CliError> {
    let id = match target {
        Resource::AllBrokers => {
            let query =
                |id: BrokerId| async move { describe_one(client, id, &Resource::Broker(id.0), names).await };
            return each_broker(client, query).await;
        }
        Resource::Broker(id) => BrokerId(*id),
        Resource::Topic(_) | Resource::Group(_) => {
            let id = client.brokers().into_keys().next();
            id.ok_or_else(|| CliError::new("the cluster names no broker"))?
        }
    };
    let settings = describe_one(client, id, target, names).await?;
    Ok(BrokerResponses { by_broker: vec![(id, settings)], unheard: Vec::new() })
}

async fn describe_one(
    client: &Client,
    at: BrokerId,
    target: &Resource,
    names: Option<&[&str]>,
) -> Result<Vec<DescribeConfigsResourceResult>, CliError> {
    let (resource_type, resource_name) = target.resource();
    let configuration_keys = names.map(|names| names.iter().map(|&name| name.to_owned()).collect());
    let resource = DescribeConfigsResource { resource_type, resource_name, configuration_keys };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let what = format!("the settings of {target} cannot be read");
    let response = client.send_to(at, &request).await.map_err(|error| CliError::call(&what, &error))?;
    let result = response.results.into_iter().next().unwrap_or_default();
    target.check_known(result.error_code)?;
    match result.error_code.is_error() {
        true => Err(CliError::refused(what, result.error_code, result.error_message)),
        false => Ok(result.configs),
    }
}

#[derive(Serialize)]
struct Settings {
    settings: Vec<Setting>,
    /// Brokers that did not answer.
    unheard: Vec<i32>,
}

/// A setting with a value that some brokers have, or a topic or group.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Setting {
    name: String,
    /// `null` if there is none, or if it is never shown.
    value: Option<String>,
    /// The value's source: `broker`, `all brokers`, `start` (file, variable or flag), `topic`, `group` or `default`.
    set_for: &'static str,
    /// The brokers that have this value.
    brokers: Vec<i32>,
}

/// Runs `highwater config get`.
pub(super) fn run_get(args: &GetArgs, output: Output) -> Result<(), CliError> {
    let target = Resource::from(&args.whose);
    let responses = args.connect.run(|client| {
        let target = target.clone();
        async move { describe(&client, &target, None).await }
    })?;
    let BrokerResponses { by_broker, unheard } = responses;
    let brokers = by_broker.len() + unheard.len();
    let has_brokers = matches!(target, Resource::AllBrokers | Resource::Broker(_));
    let is_default =
        |config: &DescribeConfigsResourceResult| config.config_source == ConfigSource::Default as i8;
    let is_name = |filter: &str| by_broker.iter().flat_map(|(_, configs)| configs).any(|c| c.name == filter);
    let name = args.filter.as_deref().filter(|filter| is_name(filter)).map(str::to_owned);
    let is_selected = |config: &DescribeConfigsResourceResult| match &args.filter {
        Some(_) if name.is_some() => name.as_ref() == Some(&config.name),
        Some(filter) => config.name.contains(filter.as_str()),
        None => args.all || !is_default(config),
    };
    let mut settings: SortedMap<(String, Option<String>, &'static str), SortedSet<i32>> = SortedMap::new();
    for (id, configs) in by_broker {
        for config in configs.into_iter().filter(is_selected) {
            let source = source(config.config_source);
            let of = settings.entry((config.name, config.value, source)).or_default();
            of.extend(has_brokers.then_some(id.0));
        }
    }
    let settings = settings.into_iter().map(|((name, value, set_for), brokers)| Setting {
        name,
        value,
        set_for,
        brokers: brokers.into_iter().collect(),
    });
    let settings = Settings { settings: settings.collect(), unheard };
    output.print(&settings, |settings| human(&target, brokers, &settings.settings))?;
    let silent = settings.unheard.iter().map(|id| {
        CliError::new(format!(
            "broker {id} does not answer, so its settings are missing; --broker ID selects another"
        ))
    });
    CliError::combine(silent.collect())
}

/// Returns the display name of a KIP-226 config source.
fn source(number: i8) -> &'static str {
    const SOURCES: [(ConfigSource, &str); 5] = [
        (ConfigSource::Topic, "topic"),
        (ConfigSource::DynamicBroker, "broker"),
        (ConfigSource::DynamicDefaultBroker, "all brokers"),
        (ConfigSource::StaticBroker, "start"),
        (ConfigSource::Group, "group"),
    ];
    SOURCES.iter().find(|(source, _)| *source as i8 == number).map_or("default", |(_, name)| name)
}

fn human(target: &Resource, brokers: usize, settings: &[Setting]) -> String {
    if settings.is_empty() {
        return "no setting differs from the defaults, or has this text in its name\n".to_owned();
    }
    let has_brokers = *target == Resource::AllBrokers && brokers > 1;
    let mut table = table(["SETTING", "VALUE", "SET FOR", if has_brokers { "BROKERS" } else { "" }]);
    for setting in settings {
        let value = setting.value.as_deref().unwrap_or("-");
        let of: Vec<String> = setting.brokers.iter().map(ToString::to_string).collect();
        let of = match has_brokers {
            true if of.len() == brokers => "all".to_owned(),
            true => of.join(","),
            false => String::new(),
        };
        table.add_row([&setting.name, value, setting.set_for, &of]);
    }
    text(&table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_settings_get_advice() {
        let advice_for = |target: &Resource, name: &str| {
            advice(target, &[alter::set(name, "1")], ErrorCode::InvalidConfig)
        };
        let read_only = advice_for(&Resource::AllBrokers, "node.id");
        assert!(
            read_only.contains("HIGHWATER_NODE_ID") && read_only.contains("--set node.id="),
            "{read_only}"
        );
        assert!(advice_for(&Resource::AllBrokers, "retention.ms").contains("--topic TOPIC"));
        assert!(advice_for(&Resource::AllBrokers, "retention.ms").contains("log.retention.ms"));
        assert!(advice_for(&Resource::Broker(1), "share.delivery.count.limit").contains("--group GROUP"));
        assert!(
            advice_for(&Resource::Topic("t".into()), "retention.mss").contains("config explain --topics")
        );
    }

    /// The inverse of how variables are read.
    #[test]
    fn variables_are_named_as_a_broker_reads_them() {
        for (name, expect) in
            [("log.dirs", "HIGHWATER_LOG_DIRS"), ("highwater.admin.listener", "HIGHWATER_ADMIN_LISTENER")]
        {
            assert_eq!(variable(name), expect);
            let variables = [(variable(name), "none".to_owned())];
            let config = highwater_broker::config::ConfigLoader::new()
                .environment(variables, &[])
                .finish()
                .expect("it is valid");
            assert!(config.origins.contains_key(name), "{name}");
        }
    }
}

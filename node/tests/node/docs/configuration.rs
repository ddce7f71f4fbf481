//! `docs/configuration.md`: every setting of brokers, topics, groups and client metrics.
//!
//! Implemented settings come first, grouped by resource type and then by category.

use super::categories::{Categories, find_category};
use super::markdown::{code, prose, table, title};
use highwater_core::config::{
    BROKER, CLIENT_METRICS, GROUP, SettingDefinition, SettingType, SupportLevel, TOPIC, UpdateMode,
    ValidValues, topic_synonyms,
};
use std::fmt::Write;

/// A setting that matches no category comes last, under [`OTHERS`].
const CATEGORIES: Categories = &[
    (
        "Node and cluster",
        "node. broker. process. controlled. highwater.broker. highwater.peer. request. inter. initial. server.",
    ),
    ("Controllers and metadata", "controller. metadata. internal.metadata. zookeeper."),
    (
        "Listeners and clients",
        "advertised. listener early. max. connections. socket. fetch. highwater.busy. queued.",
    ),
    (
        "Topics and records",
        "auto.create. delete. num.partitions default. message. log.message. compression. producer.",
    ),
    ("Log files", "log. highwater.disk. cordoned. num.recovery."),
    ("Retention and compaction", "log.retention. log.cleaner. log.cleanup. log.segment.delete. log.initial."),
    (
        "Replication",
        "replica leader. follower. min.insync. unclean. auto.leader. highwater.acks. highwater.election. num.replica. alter.log.",
    ),
    ("Consumer groups", "group. offset"),
    ("Quotas", "quota. controller.quota. client.quota."),
    ("Metrics and health", "highwater.admin. metric kafka.metrics. telemetry."),
    ("New consumer protocol (KIP-848)", "group.consumer."),
    ("Share groups", "group.share. share. errors.deadletterqueue."),
    ("Streams groups", "group.streams."),
    ("Transactions", "transaction add.partitions."),
    (
        "Security",
        "allow.everyone. super.users highwater.sasl. \
         authorizer. connection.failed. connections.max.reauth. delegation. principal. sasl. security. ssl.",
    ),
    (
        "Tiered storage and backups",
        "highwater.tiering. remote. log.local. log.remote. rsm. follower.fetch.last.",
    ),
];

const INTRODUCTION: &str = "
Use this page to look up the meaning and default of any setting. Settings have the same names and types as in Apache
Kafka, and nearly all have the same defaults.

A broker reads its settings from three sources. Each source overrides the ones listed above it:

1. a file, as in `highwater serve --config server.properties`
2. environment variables, such as `HIGHWATER_LOG_RETENTION_MS=3600000`
3. flags, such as `--set log.retention.ms=3600000`

The file must be UTF-8, or UTF-16 with a byte-order mark. Convert a file in Latin-1 with `iconv -f latin1 -t utf-8`.

`highwater config explain` shows each setting's value and source. On running brokers, read settings with
`highwater config get`, and change them with `highwater config set`. Kafka's own tools work too.

The column *Changes* says when you can change a setting:

- *running*: while the cluster runs, for one broker or for all brokers
- *running, each*: while the cluster runs, but you must set it separately for each broker
- *start*: only by restarting the broker

The column *Type* includes the allowed range. For example, *int from 1* means an integer of at least 1.
A default of *no limit* stands for the type's largest number: 2147483647 for `int`, and 9223372036854775807 for `long`.
Kafka settings that have [no effect in Highwater](#settings-without-effect) are listed last.
";

const TOPICS: &str = "
You can change a topic's settings at any time with `highwater topic alter`. If you have not set a value on the topic,
the topic uses the value of the setting named in the column *Broker setting*.
";

const GROUPS: &str = "
Each group has its own settings. You can change them at any time with `highwater group alter`.
";

const WITHOUT_EFFECT: &str = "
Highwater accepts these Kafka settings, but they have no effect. The broker warns about each one that you set. The
descriptions say what the settings do in Kafka. Where ignoring your value would be unsafe, the broker accepts only the
setting's default.
";

const SUBSCRIPTIONS: &str = "
These settings belong to client metrics subscriptions (KIP-714). Highwater stores, describes and lists subscriptions,
but does not ask clients for metrics.
";

pub(crate) fn page() -> String {
    let mut page = title("Configuration");
    page.push_str(INTRODUCTION);
    page.push_str("\n## Brokers\n");
    let has_effect = |d: &&SettingDefinition| d.class == SupportLevel::Implemented;
    append_by_category(&mut page, BROKER.definitions().filter(has_effect), broker_table);
    write!(page, "\n## Topics\n{TOPICS}").expect(INFALLIBLE_WRITE);
    append_by_category(&mut page, TOPIC.definitions().filter(has_effect), topic_table);
    write!(page, "\n## Groups\n{GROUPS}{}", plain_table(&sorted(GROUP.definitions().filter(has_effect))))
        .expect(INFALLIBLE_WRITE);

    write!(page, "\n## Settings without effect\n{WITHOUT_EFFECT}").expect(INFALLIBLE_WRITE);
    let has_no_effect = |d: &&SettingDefinition| d.class != SupportLevel::Implemented;
    append_by_category(&mut page, BROKER.definitions().filter(has_no_effect), broker_table);
    write!(
        page,
        "\n### Settings of topics\n{}",
        topic_table(&sorted(TOPIC.definitions().filter(has_no_effect)))
    )
    .expect(INFALLIBLE_WRITE);
    write!(
        page,
        "\n### Settings of groups\n{}",
        plain_table(&sorted(GROUP.definitions().filter(has_no_effect)))
    )
    .expect(INFALLIBLE_WRITE);
    let subscriptions = plain_table(&sorted(CLIENT_METRICS.definitions()));
    write!(page, "\n### Settings of client metrics\n{SUBSCRIPTIONS}{subscriptions}").expect(INFALLIBLE_WRITE);
    page
}

const INFALLIBLE_WRITE: &str = "writing to a String cannot fail";

type Definitions = Vec<&'static SettingDefinition>;

fn sorted(definitions: impl Iterator<Item = &'static SettingDefinition>) -> Definitions {
    let mut definitions: Definitions = definitions.collect();
    definitions.sort_by_key(|definition| definition.name);
    definitions
}

/// Appends a heading and a table for each category that occurs in `definitions`.
fn append_by_category(
    page: &mut String,
    definitions: impl Iterator<Item = &'static SettingDefinition>,
    table: fn(&Definitions) -> String,
) {
    let definitions = sorted(definitions);
    let titles = CATEGORIES.iter().map(|(title, _)| *title).chain([OTHERS]);
    for title in titles {
        let in_category: Definitions = definitions.iter().copied().filter(|d| category(d) == title).collect();
        if !in_category.is_empty() {
            write!(page, "\n### {title}\n{}", table(&in_category)).expect(INFALLIBLE_WRITE);
        }
    }
}

const OTHERS: &str = "Other settings";

/// Returns the category of a setting. A topic setting has the category of its broker synonym.
fn category(definition: &SettingDefinition) -> &'static str {
    let name = topic_synonyms(definition.name).first().map_or(definition.name, |synonym| synonym.name);
    find_category(CATEGORIES, name).unwrap_or(OTHERS)
}

fn broker_table(definitions: &Definitions) -> String {
    let row = |d: &&'static SettingDefinition| {
        let changes = match d.update {
            UpdateMode::ReadOnly => "start",
            UpdateMode::PerBroker => "running, each",
            UpdateMode::ClusterWide => "running",
        };
        [code(d.name), values(d), default(d), changes.to_owned(), description(d)]
    };
    table(["Setting", "Type", "Default", "Changes", "What it does"], definitions.iter().map(row))
}

fn topic_table(definitions: &Definitions) -> String {
    let row = |d: &&'static SettingDefinition| {
        let broker = topic_synonyms(d.name).first().map_or_else(String::new, |synonym| code(synonym.name));
        [code(d.name), values(d), default(d), broker, description(d)]
    };
    table(["Setting", "Type", "Default", "Broker setting", "What it does"], definitions.iter().map(row))
}

fn plain_table(definitions: &Definitions) -> String {
    let row = |d: &&'static SettingDefinition| [code(d.name), values(d), default(d), description(d)];
    table(["Setting", "Type", "Default", "What it does"], definitions.iter().map(row))
}

fn description(definition: &SettingDefinition) -> String {
    let refused =
        if definition.class == SupportLevel::Refused { " *Only the default is accepted.*" } else { "" };
    prose(definition.doc) + refused
}

/// Describes the type of a setting and its valid values.
fn values(definition: &SettingDefinition) -> String {
    let kind = definition.kind.to_string().to_lowercase();
    let format_value = |value: &&str| if value.is_empty() { "empty".to_owned() } else { code(value) };
    let code_list = |values: &[&str]| values.iter().map(format_value).collect::<Vec<_>>().join(", ");
    match definition.valid {
        ValidValues::Any => kind,
        ValidValues::AtLeast(min) => format!("{kind} from {min}"),
        ValidValues::Between(min, max) => format!("{kind} from {min} to {max}"),
        ValidValues::Fraction(max) => format!("{kind} from 0 to {max}"),
        ValidValues::OneOf(allowed) | ValidValues::OneOfIgnoringCase(allowed)
            if definition.kind == SettingType::List =>
        {
            format!("{kind} of {}", code_list(allowed))
        }
        // Class names would make this column too wide, and the description already lists them.
        ValidValues::OneOf([first, ..]) if first.starts_with("org.") => kind,
        ValidValues::OneOf(allowed) | ValidValues::OneOfIgnoringCase(allowed) => code_list(allowed),
        ValidValues::NonEmpty => format!("{kind}, not empty"),
        ValidValues::GzipLevel => format!("{kind} from 1 to 9, or -1"),
        ValidValues::ThrottledReplicas => format!("{kind} of `PARTITION:BROKER`, or `*`"),
        ValidValues::OffsetReset => "`earliest`, `latest`, `by_duration:DURATION`".to_owned(),
        ValidValues::SegmentBytes => format!("{kind} from `highwater.segment.bytes.min`"),
        ValidValues::ClientMatch => format!("{kind} of `PARAMETER=PATTERN`"),
    }
}

fn default(definition: &SettingDefinition) -> String {
    let Some(text) = definition.default else { return "not set".to_owned() };
    match (definition.kind, text.parse::<i64>()) {
        (SettingType::Int, Ok(number)) if number == i64::from(i32::MAX) => "no limit".to_owned(),
        (SettingType::Long, Ok(i64::MAX)) => "no limit".to_owned(),
        (SettingType::Double, _) if text.parse() == Ok(f64::MAX) => "no limit".to_owned(),
        (SettingType::Int | SettingType::Long, Ok(number)) => match readable(definition.name, number) {
            Some(readable) => format!("{} ({readable})", code(text)),
            None => code(text),
        },
        _ if text.is_empty() => "empty".to_owned(),
        // Let a long list wrap after its commas, so that the other columns keep their width.
        _ => text.split(',').map(code).collect::<Vec<_>>().join(", "),
    }
}

/// Formats a duration or size in the largest unit that divides it evenly, if there is one.
fn readable(name: &str, number: i64) -> Option<String> {
    const TIMES: &[(i64, &str)] = &[(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute")];
    const SIZES: &[(i64, &str)] = &[(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let in_units = |units: &[(i64, &'static str)]| {
        let (size, unit) = *units.iter().find(|(size, _)| number >= *size && number % size == 0)?;
        Some((number / size, unit))
    };
    if name.ends_with(".ms") || name.ends_with(".millis") {
        in_units(TIMES).map(|(count, unit)| format!("{count} {unit}{}", if count == 1 { "" } else { "s" }))
    } else {
        (name.contains("bytes") && number >= 64 << 10)
            .then(|| in_units(SIZES))
            .flatten()
            .map(|(count, unit)| format!("{count} {unit}"))
    }
}

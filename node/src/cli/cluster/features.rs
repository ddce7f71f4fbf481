//! `highwater cluster features`: the feature levels (KIP-584), which enable requests and formats once all nodes support
//! them.

use super::each::{BrokerResponses, each_broker};
use super::state::accept;
use clap::{Args, ValueEnum};
use highwater_broker::start::features::{GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION};
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::{align_right, note, table, text};
use highwater_core::metadata::FORMAT_FEATURE;
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, FeatureUpdateKey, UpdateFeaturesRequest,
};
use serde::Serialize;

/// How long the controller may take to update the levels.
const UPDATE_MS_MAX: i32 = 30_000;

/// What each level enables, as (feature, level, description). Kafka's manual describes its other features.
const LEVEL_DESCRIPTIONS: &[(&str, i16, &str)] = &[
    (FORMAT_FEATURE, 1, "brokers report a failed log, and another replica leads"),
    (FORMAT_FEATURE, 2, "settings of client metrics (KIP-714) are kept"),
    (FORMAT_FEATURE, 3, "ACLs, SCRAM users and delegation tokens"),
    (FORMAT_FEATURE, 4, "the schema registry"),
    (FORMAT_FEATURE, 5, "tiered storage and backups in an object store"),
    (FORMAT_FEATURE, 6, "mirrors of other clusters"),
    (FORMAT_FEATURE, 7, "a broker whose disk is full or stalls hands over its leaders"),
    (FORMAT_FEATURE, 8, "healing of replicas and voters, and elections that compare logs"),
    (FORMAT_FEATURE, 9, "a new topic's default replication factor grows with the cluster"),
    (SHARE_VERSION, 1, "share groups (KIP-932), which work on a topic as on a queue"),
    (TRANSACTION_VERSION, 1, "transactions (KIP-98)"),
    (TRANSACTION_VERSION, 2, "a new producer epoch for each transaction (KIP-890)"),
    (GROUP_VERSION, 1, "consumer groups that the broker assigns (KIP-848)"),
    (STREAMS_VERSION, 1, "streams groups (KIP-1071)"),
];

/// Flags of `highwater cluster features`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater cluster features
      shows the level of each feature, and what newer levels would add
  highwater cluster features upgrade --dry-run
  highwater cluster features upgrade
      raises every feature to the newest level that all nodes support; run this once all nodes have a new release
  highwater cluster features upgrade share.version=1
  highwater cluster features downgrade share.version=0

After you raise a level, a node can join the cluster only if its release supports the new level. The feature \
highwater.metadata.version cannot be downgraded.")]
#[command(mut_arg("dry_run", |arg| arg.requires("change")))]
pub(in crate::cli) struct FeaturesArgs {
    /// How to change the feature levels. If you omit this argument, the command shows the current levels
    #[arg(value_enum, value_name = "CHANGE")]
    change: Option<Change>,
    /// A feature and its new level, such as `share.version=1`. If you list no features, `upgrade` raises all features
    #[arg(value_name = "FEATURE=LEVEL", value_parser = parse_level)]
    levels: Vec<(String, i16)>,
    #[command(flatten)]
    dry_run: DryRunArgs,
    /// Allow a downgrade even if it may lose data that depends on the current feature level
    #[arg(long, requires = "change")]
    r#unsafe: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Change {
    /// Raise levels
    Upgrade,
    /// Lower levels
    Downgrade,
    /// As Kafka's own tool has it
    #[value(hide = true)]
    Describe,
}

fn parse_level(text: &str) -> Result<(String, i16), CliError> {
    let parsed =
        text.split_once('=').and_then(|(name, level)| Some((name.trim(), level.trim().parse().ok()?)));
    match parsed {
        Some((name, level)) if !name.is_empty() && level >= 0 => Ok((name.to_owned(), level)),
        _ => Err(CliError::usage("write FEATURE=LEVEL, such as share.version=1")),
    }
}

#[derive(Debug, Serialize)]
struct Features {
    features: Vec<Feature>,
    /// The nodes that did not report their supported levels.
    unheard: Vec<i32>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct Feature {
    feature: String,
    /// The finalized level; 0 if the feature is disabled.
    level: i16,
    /// The range of levels that every node supports; `null` if they have none in common.
    known: Option<(i16, i16)>,
    /// The descriptions that this release has of the feature's levels.
    levels: Vec<Level>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct Level {
    level: i16,
    brings: &'static str,
}

#[derive(Debug, Serialize)]
struct Updated {
    dry_run: bool,
    changes: Vec<LevelChange>,
    /// The levels that `upgrade` skipped because some node does not support them, as FEATURE=LEVEL.
    held_back: Vec<String>,
}

#[derive(Debug, Serialize)]
struct LevelChange {
    feature: String,
    before: i16,
    level: i16,
}

/// Shows levels, or changes them.
pub(super) fn run(args: &FeaturesArgs, output: Output) -> Result<(), CliError> {
    let upgrade_type = match args.change {
        None | Some(Change::Describe) => {
            let features = args.connect.run(|client| async move { features(&client).await })?;
            output.print(&features, human)?;
            if !output.is_json() {
                print_notes(&features);
            }
            return Ok(());
        }
        Some(Change::Downgrade) if args.levels.is_empty() => {
            return Err(CliError::usage("name what to lower, and how far: FEATURE=LEVEL"));
        }
        Some(Change::Upgrade) if args.r#unsafe => {
            return Err(CliError::usage("--unsafe is for `downgrade`: raising a level loses nothing"));
        }
        Some(Change::Upgrade) => upgrade_type::UPGRADE,
        Some(Change::Downgrade) if args.r#unsafe => upgrade_type::UNSAFE_DOWNGRADE,
        Some(Change::Downgrade) => upgrade_type::SAFE_DOWNGRADE,
    };
    let updated = args.connect.run(|client| async move {
        let present = features(&client).await?;
        let levels = if args.levels.is_empty() { newest(&present)? } else { args.levels.clone() };
        update(&client, &levels, upgrade_type, args.dry_run.is_set()).await?;
        let before = |name: &str| present.features.iter().find(|f| f.feature == name).map_or(0, |f| f.level);
        let changes = levels.into_iter().map(|(feature, level)| {
            let before = before(&feature);
            LevelChange { feature, before, level }
        });
        let changes = changes.filter(|c| c.before != c.level).collect();
        let held_back = if args.levels.is_empty() { held_back(&present) } else { Vec::new() };
        Ok(Updated { dry_run: args.dry_run.is_set(), changes, held_back })
    })?;
    output.print(&updated, changed)
}

/// Kafka's values for the upgrade type in `UpdateFeatures`.
mod upgrade_type {
    pub(super) const UPGRADE: i8 = 1;
    pub(super) const SAFE_DOWNGRADE: i8 = 2;
    pub(super) const UNSAFE_DOWNGRADE: i8 = 3;
}

/// Queries every broker for its supported and finalized levels.
async fn features(client: &Client) -> Result<Features, CliError> {
    let what = "the cluster does not report its features";
    let request = &ApiVersionsRequest {
        client_software_name: "highwater-cli".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let query = |id| async move {
        let response = client.send_to(id, request).await.map_err(|error| CliError::call(what, &error))?;
        accept(what, response.error_code, None)?;
        Ok(response)
    };
    let BrokerResponses { by_broker, unheard } = each_broker(client, query).await?;
    let responses: Vec<_> = by_broker.into_iter().map(|(_, response)| response).collect();
    Ok(Features { features: merge_features(&responses), unheard })
}

/// Intersects the brokers' supported ranges, and takes the finalized levels from the response with the highest epoch.
fn merge_features(responses: &[ApiVersionsResponse]) -> Vec<Feature> {
    let mut features: SortedMap<&str, Feature> = SortedMap::new();
    let newest = responses.iter().max_by_key(|response| response.finalized_features_epoch);
    let finalized = newest.map(|response| &response.finalized_features);
    let level = |name: &str| {
        let found = finalized.into_iter().flatten().find(|feature| feature.name == name);
        found.map_or(0, |feature| feature.max_version_level)
    };
    let named = responses
        .iter()
        .flat_map(|response| response.supported_features.iter().map(|feature| &*feature.name));
    for name in named.chain(finalized.into_iter().flatten().map(|feature| &*feature.name)) {
        let of = |response: &ApiVersionsResponse| {
            let feature = response.supported_features.iter().find(|feature| feature.name == name)?;
            Some((feature.min_version, feature.max_version))
        };
        let known = responses.iter().map(of).reduce(|a, b| {
            let ((min, max), (least, most)) = (a?, b?);
            Some((min.max(least), max.min(most))).filter(|(min, max)| min <= max)
        });
        let levels = LEVEL_DESCRIPTIONS.iter().filter(|(feature, ..)| *feature == name);
        features.entry(name).or_insert_with(|| Feature {
            feature: name.to_owned(),
            level: level(name),
            known: known.flatten(),
            levels: levels.map(|(_, level, brings)| Level { level: *level, brings }).collect(),
        });
    }
    features.into_values().collect()
}

/// Returns the highest level that all nodes support, for each feature that is below that level.
fn newest(present: &Features) -> Result<Vec<(String, i16)>, CliError> {
    if let Some(id) = present.unheard.first() {
        return Err(CliError::new(format!(
            "node {id} does not say which levels it knows\n  start it first, or name the levels: \
             `highwater cluster features upgrade FEATURE=LEVEL`"
        )));
    }
    let behind = present.features.iter().filter_map(|feature| {
        let (_, newest) = feature.known?;
        (newest > feature.level).then(|| (feature.feature.clone(), newest))
    });
    Ok(behind.collect())
}

/// Returns the levels of this release that some node does not support. Returns none for another product, whose levels
/// differ.
fn held_back(present: &Features) -> Vec<String> {
    let of = |name: &str| present.features.iter().find(|feature| feature.feature == name);
    if of(FORMAT_FEATURE).is_none() {
        return Vec::new();
    }
    let newest = |name: &str| of(name).and_then(|feature| feature.known).map_or(0, |(_, newest)| newest);
    let unknown = LEVEL_DESCRIPTIONS.iter().filter(|(name, level, _)| *level > newest(name));
    unknown.map(|(name, level, _)| format!("{name}={level}")).collect()
}

async fn update(
    client: &Client,
    levels: &[(String, i16)],
    upgrade_type: i8,
    validate_only: bool,
) -> Result<(), CliError> {
    if levels.is_empty() {
        return Ok(());
    }
    let update = |(feature, level): &(String, i16)| FeatureUpdateKey {
        feature: feature.clone(),
        max_version_level: *level,
        upgrade_type,
        ..Default::default()
    };
    let feature_updates = levels.iter().map(update).collect();
    let request = UpdateFeaturesRequest { timeout_ms: UPDATE_MS_MAX, feature_updates, validate_only };
    let what = "no level was changed";
    let response = client.send_to_controller(&request).await.map_err(|error| CliError::call(what, &error))?;
    // Older versions have an error for each feature, newer ones one for all.
    let refused = response.results.into_iter().find(|result| result.error_code != ErrorCode::None);
    if let Some(refused) = refused {
        return Err(CliError::refused(what, refused.error_code, refused.error_message));
    }
    accept(what, response.error_code, response.error_message)
}

fn human(features: &Features) -> String {
    let mut table = table(["FEATURE", "LEVEL", "ALL NODES KNOW"]);
    align_right(&mut table, &[1]);
    for feature in &features.features {
        let known = feature.known.map_or_else(|| "-".to_owned(), |(min, max)| format!("{min} to {max}"));
        table.add_row([feature.feature.clone(), feature.level.to_string(), known]);
    }
    let levels =
        features.features.iter().flat_map(|feature| feature.levels.iter().map(move |of| (feature, of)));
    let mut descriptions = self::table(["LEVEL", "IN USE", "WHAT IT BRINGS"]);
    for (feature, Level { level, brings }) in levels {
        let in_use = if feature.level >= *level { "yes" } else { "no" };
        descriptions.add_row([
            format!("{}={level}", feature.feature),
            in_use.to_owned(),
            (*brings).to_owned(),
        ]);
    }
    match descriptions.is_empty() {
        true => text(&table),
        false => format!("{}\n{}", text(&table), text(&descriptions)),
    }
}

fn print_notes(features: &Features) {
    for id in &features.unheard {
        note(format!("node {id} does not say which levels it knows"));
    }
    if newest(features).is_ok_and(|newer| !newer.is_empty()) {
        note("all nodes know newer levels; `highwater cluster features upgrade` takes them into use");
    }
}

fn changed(updated: &Updated) -> String {
    let line = |LevelChange { feature, before, level }: &LevelChange| match updated.dry_run {
        true => format!("{feature} could go from level {before} to {level}\n"),
        false => format!("{feature} went from level {before} to {level}\n"),
    };
    let lines: String = updated.changes.iter().map(line).collect();
    match updated.held_back.join(", ") {
        held if !held.is_empty() => format!(
            "{lines}not raised, because a node runs an older release: {held}\n  \
             upgrade every node, then run this command again\n"
        ),
        _ if lines.is_empty() => "every level is as it should be\n".to_owned(),
        _ => lines,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_protocol::messages::{FinalizedFeatureKey, SupportedFeatureKey};

    fn response(epoch: i64, level: i16, known: (i16, i16)) -> ApiVersionsResponse {
        let name = FORMAT_FEATURE.to_owned();
        ApiVersionsResponse {
            supported_features: vec![SupportedFeatureKey {
                name: name.clone(),
                min_version: known.0,
                max_version: known.1,
            }],
            finalized_features_epoch: epoch,
            finalized_features: vec![FinalizedFeatureKey {
                name,
                max_version_level: level,
                min_version_level: level,
            }],
            ..Default::default()
        }
    }

    #[test]
    fn the_oldest_node_limits_the_levels() {
        let of = |responses: &[ApiVersionsResponse]| {
            let features = Features { features: merge_features(responses), unheard: Vec::new() };
            (
                features.features[0].level,
                features.features[0].known,
                newest(&features).expect("all were heard"),
            )
        };
        let all = vec![(FORMAT_FEATURE.to_owned(), 2)];
        assert_eq!(of(&[response(7, 1, (1, 2)), response(9, 1, (1, 2))]), (1, Some((1, 2)), all));
        assert_eq!(of(&[response(7, 1, (1, 2)), response(9, 1, (0, 1))]), (1, Some((1, 1)), vec![]));
        assert_eq!(of(&[response(7, 1, (1, 2)), response(9, 2, (1, 2))]).0, 2, "the newest word holds");
        assert_eq!(of(&[response(7, 1, (2, 2)), response(9, 1, (0, 1))]).1, None);
        let silent = ApiVersionsResponse { finalized_features_epoch: 1, ..Default::default() };
        assert_eq!(of(&[response(7, 1, (1, 2)), silent]).1, None, "it knows nothing of the feature");
    }

    #[test]
    fn an_upgrade_names_the_levels_that_an_older_node_holds_back() {
        let output_for = |responses: &[ApiVersionsResponse]| {
            let present = Features { features: merge_features(responses), unheard: Vec::new() };
            changed(&Updated { dry_run: false, changes: Vec::new(), held_back: held_back(&present) })
        };
        let supported_features =
            highwater_broker::start::features::api_versions_features(&Default::default()).supported;
        let new = ApiVersionsResponse { supported_features, ..Default::default() };
        let without = |name: &str| {
            let mut other = new.clone();
            other.supported_features.retain(|feature| feature.name != name);
            other
        };
        assert_eq!(output_for(std::slice::from_ref(&new)), "every level is as it should be\n");
        let mixed = output_for(&[new.clone(), without(GROUP_VERSION)]);
        assert!(
            mixed.starts_with("not raised, because a node runs an older release: group.version=1\n"),
            "{mixed}"
        );
        let mut kafka = without(FORMAT_FEATURE);
        kafka.supported_features.retain(|feature| feature.name != STREAMS_VERSION);
        assert_eq!(output_for(&[kafka]), "every level is as it should be\n");
    }

    /// A new metadata level needs an entry in `LEVEL_DESCRIPTIONS`.
    #[test]
    fn every_metadata_level_has_a_description() {
        for level in 1..=highwater_core::metadata::FORMAT_NEWEST {
            assert!(
                LEVEL_DESCRIPTIONS.iter().any(|(name, of, _)| (*name, *of) == (FORMAT_FEATURE, level)),
                "{level}"
            );
        }
    }
}

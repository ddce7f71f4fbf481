//! Warns about settings that a synonym shadows. As in Kafka, the higher-precedence synonym wins regardless of
//! its source, so `log.retention.ms` in the file overrides even `log.retention.hours` on the command line. That
//! surprises users.

use super::SettingOrigin;
use super::environment::{self, VariableSource};
use highwater_core::config::broker_synonyms;
use highwater_core::sorted::SortedMap;

/// The two settings for the data directory, highest precedence first.
const DATA_DIRS: [&str; 2] = ["log.dirs", "log.dir"];

/// Returns a warning for each setting that has no effect because a stronger synonym is set, as
/// `log.retention.ms` overrides `log.retention.hours`. Omits the warning if the values are equal, or if the
/// synonym comes from a higher-precedence source and so is expected to win.
pub(super) fn shadowed_setting_warnings(
    settings: &SortedMap<String, (String, SettingOrigin)>,
) -> Vec<String> {
    let warnings = settings.iter().filter_map(|(name, (value, origin))| {
        let shadowing =
            overriding_synonyms(name).into_iter().find_map(|other| Some((other, settings.get(other)?)));
        let (other, (_, shadowing)) =
            shadowing.filter(|(_, (other, shadowing))| other != value && rank(shadowing) <= rank(origin))?;
        Some(format!(
            "{origin}: {name} has no effect, because {other} is set, too ({shadowing}), and goes first"
        ))
    });
    warnings.collect()
}

/// Returns the synonyms that take precedence over `name`, highest precedence first.
fn overriding_synonyms(name: &str) -> Vec<&'static str> {
    let family: Vec<&str> = match DATA_DIRS.contains(&name) {
        true => DATA_DIRS.to_vec(),
        false => broker_synonyms(name).iter().map(|synonym| synonym.name).collect(),
    };
    family.into_iter().take_while(|other| *other != name).collect()
}

/// Returns the precedence of a source, rising from files through `KAFKA_` and `HIGHWATER_` variables to the
/// command line.
fn rank(origin: &SettingOrigin) -> u8 {
    match origin {
        SettingOrigin::File(..) => 0,
        SettingOrigin::Environment(variable)
            if environment::variable_source(variable, "") == Some(VariableSource::Image) =>
        {
            1
        }
        SettingOrigin::Environment(_) => 2,
        SettingOrigin::CommandLine(_) => 3,
    }
}

#[cfg(test)]
mod tests {
    use super::super::ConfigLoader;
    use std::path::Path;

    fn warnings(file: &str, set: &str) -> String {
        let loader = ConfigLoader::new().properties(file, Path::new("f")).expect("the syntax is valid");
        loader.set_argument(set).finish().expect("the configuration is valid").warnings.join("\n")
    }

    #[test]
    fn flag_shadowed_by_the_file_causes_a_warning() {
        assert_eq!(
            warnings("log.retention.ms=5", "log.retention.hours=24"),
            "--set: log.retention.hours has no effect, because log.retention.ms is set, too (f:1), and goes first"
        );
        assert!(warnings("log.dirs=/a", "log.dir=/b").starts_with("--set: log.dir has no effect"));
        assert_eq!(
            warnings("log.retention.hours=24", "log.retention.ms=5"),
            "",
            "the flag wins, as the user expects"
        );
        assert_eq!(warnings("log.flush.interval.ms=5", "log.flush.scheduler.interval.ms=7"), "");
    }
}

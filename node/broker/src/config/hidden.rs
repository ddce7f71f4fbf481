//! Settings that mean the same as another one, which goes first wherever it is written: a weaker one on the command line
//! changes nothing beside a stronger one in the file. That is Kafka's order, and a surprise.

use super::Origin;
use super::environment::{self, Source};
use highwater_core::config::broker_synonyms;
use highwater_core::sorted::SortedMap;

/// Two names of the data directory, the stronger one first.
const DATA_DIRS: [&str; 2] = ["log.dirs", "log.dir"];

/// A warning for each setting that is hidden by one of a source that is no stronger than its own.
pub(super) fn hidden(settings: &SortedMap<String, (String, Origin)>) -> Vec<String> {
    let hidden = settings.iter().filter_map(|(name, (value, origin))| {
        let by = stronger(name).into_iter().find_map(|other| Some((other, settings.get(other)?)));
        let (other, (_, by)) = by.filter(|(_, (other, by))| other != value && rank(by) <= rank(origin))?;
        Some(format!("{origin}: {name} has no effect, because {other} is set, too ({by}), and goes first"))
    });
    hidden.collect()
}

/// The settings that go before `name`, strongest first.
fn stronger(name: &str) -> Vec<&'static str> {
    let family: Vec<&str> = match DATA_DIRS.contains(&name) {
        true => DATA_DIRS.to_vec(),
        false => broker_synonyms(name).iter().map(|synonym| synonym.name).collect(),
    };
    family.into_iter().take_while(|other| *other != name).collect()
}

/// A file is weaker than a variable, and a variable than the command line.
fn rank(origin: &Origin) -> u8 {
    match origin {
        Origin::File(..) => 0,
        Origin::Environment(variable) if environment::source(variable, "") == Some(Source::Image) => 1,
        Origin::Environment(_) => 2,
        Origin::CommandLine(_) => 3,
    }
}

#[cfg(test)]
mod tests {
    use super::super::Loader;
    use std::path::Path;

    fn warnings(file: &str, set: &str) -> String {
        let loader = Loader::new().properties(file, Path::new("f")).expect("the syntax is right");
        loader.set_argument(set).finish().expect("it is valid").warnings.join("\n")
    }

    #[test]
    fn a_flag_that_the_file_hides_is_told() {
        assert_eq!(
            warnings("log.retention.ms=5", "log.retention.hours=24"),
            "--set: log.retention.hours has no effect, because log.retention.ms is set, too (f:1), and goes first"
        );
        assert!(warnings("log.dirs=/a", "log.dir=/b").starts_with("--set: log.dir has no effect"));
        assert_eq!(
            warnings("log.retention.hours=24", "log.retention.ms=5"),
            "",
            "as whoever types it expects"
        );
        assert_eq!(warnings("log.flush.interval.ms=5", "log.flush.scheduler.interval.ms=7"), "");
    }
}

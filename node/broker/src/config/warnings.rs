//! Detects setting values that are valid but almost certainly unintended, because they include a trailing
//! comment or quotes.

use super::SettingOrigin;
use highwater_core::config::{SettingDefinition, SettingType};

/// Returns a warning if `value`, from a `.properties` file or an environment variable, appears to include a
/// trailing comment or surrounding quotes, which those sources do not strip. Passwords and `.rules` settings
/// are exempt.
pub(super) fn value_warning(
    value: &str,
    definition: &SettingDefinition,
    origin: &SettingOrigin,
) -> Option<String> {
    let is_rest_of_line = match origin {
        SettingOrigin::File(_, line) => line.is_some(),
        // Environment files for containers also support neither quotes nor trailing comments.
        SettingOrigin::Environment(_) => true,
        SettingOrigin::CommandLine(_) => false,
    };
    // Passwords and `.rules` settings may contain any character.
    if !is_rest_of_line || definition.kind == SettingType::Password || definition.name.ends_with(".rules") {
        return None;
    }
    let value = value.trim();
    let comment = value.match_indices('#').find(|(index, _)| value[..*index].ends_with([' ', '\t']));
    if let Some((index, _)) = comment {
        return Some(format!(
            "\"{}\" is part of the value: a comment needs a line of its own",
            &value[index..]
        ));
    }
    let is_quoted = |quote| value.len() > 1 && value.starts_with(quote) && value.ends_with(quote);
    (is_quoted('"') || is_quoted('\'')).then(|| format!("the quotes in {value} are part of the value"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::config::BROKER;

    fn warning_for(value: &str, setting: &str, origin: &SettingOrigin) -> String {
        value_warning(value, BROKER.definition(setting).expect("a setting"), origin).unwrap_or_default()
    }

    #[test]
    fn warns_about_comments_and_quotes_that_become_part_of_the_value() {
        let file = SettingOrigin::File("a.properties".into(), Some(1));
        let commented = warning_for("/data # the big disk", "log.dirs", &file);
        assert!(commented.contains("\"# the big disk\" is part"), "{commented}");
        assert!(warning_for("\"/data\"", "log.dirs", &file).contains("quotes in \"/data\""));
        for value in ["/data", "/data#1", "\"", ""] {
            assert_eq!(warning_for(value, "log.dirs", &file), "", "{value}");
        }
        assert_eq!(warning_for("a # b", "ssl.key.password", &file), "");
        let variable = SettingOrigin::Environment("KAFKA_NODE_ID".into());
        assert!(warning_for("'3'", "node.id", &variable).contains("quotes"));
        for exact in [SettingOrigin::File("a.toml".into(), None), SettingOrigin::CommandLine("--set".into())]
        {
            assert_eq!(warning_for("/a # b", "log.dirs", &exact), "", "{exact}");
        }
    }
}

//! Detects setting values that are valid but almost certainly unintended, because they include a trailing
//! comment or quotes.

use super::Origin;
use highwater_core::config::{Definition, Kind};

/// Returns a warning if `value` appears to include a trailing comment or surrounding quotes that its source
/// does not strip.
pub(super) fn doubt(value: &str, definition: &Definition, origin: &Origin) -> Option<String> {
    let takes_all_of_a_line = match origin {
        Origin::File(_, line) => line.is_some(),
        // Environment files for containers also support neither quotes nor trailing comments.
        Origin::Environment(_) => true,
        Origin::CommandLine(_) => false,
    };
    // Passwords and `.rules` settings may contain any character.
    if !takes_all_of_a_line || definition.kind == Kind::Password || definition.name.ends_with(".rules") {
        return None;
    }
    let value = value.trim();
    let comment = value.match_indices('#').find(|(at, _)| value[..*at].ends_with([' ', '\t']));
    if let Some((at, _)) = comment {
        return Some(format!("\"{}\" is part of the value: a comment needs a line of its own", &value[at..]));
    }
    let is_quoted = |quote| value.len() > 1 && value.starts_with(quote) && value.ends_with(quote);
    (is_quoted('"') || is_quoted('\'')).then(|| format!("the quotes in {value} are part of the value"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::config::BROKER;

    fn doubted(value: &str, setting: &str, origin: &Origin) -> String {
        doubt(value, BROKER.definition(setting).expect("a setting"), origin).unwrap_or_default()
    }

    #[test]
    fn comments_and_quotes_are_doubted_where_they_are_neither() {
        let file = Origin::File("a.properties".into(), Some(1));
        let commented = doubted("/data # the big disk", "log.dirs", &file);
        assert!(commented.contains("\"# the big disk\" is part"), "{commented}");
        assert!(doubted("\"/data\"", "log.dirs", &file).contains("quotes in \"/data\""));
        for value in ["/data", "/data#1", "\"", ""] {
            assert_eq!(doubted(value, "log.dirs", &file), "", "{value}");
        }
        assert_eq!(doubted("a # b", "ssl.key.password", &file), "");
        let variable = Origin::Environment("KAFKA_NODE_ID".into());
        assert!(doubted("'3'", "node.id", &variable).contains("quotes"));
        for exact in [Origin::File("a.toml".into(), None), Origin::CommandLine("--set".into())] {
            assert_eq!(doubted("/a # b", "log.dirs", &exact), "", "{exact}");
        }
    }
}

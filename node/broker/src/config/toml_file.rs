//! Parses TOML configuration files. Settings have the same names as in `.properties` files, written either with
//! dots or as tables.

use toml::Value;
use toml_parser::parser::{Event, EventKind, RecursionGuard, parse_document};
use toml_parser::{ParseError, Source};

/// The maximum nesting depth of TOML arrays and inline tables. No setting needs deep nesting.
const DEPTH_MAX: u32 = 16;

/// The reason why a TOML file yields no settings.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TomlFileError {
    #[error("{source}{hint}")]
    Syntax { source: Box<toml::de::Error>, hint: &'static str },
    #[error("{name} wants text, a number, a boolean or a list")]
    UnsupportedValue { name: String },
}

/// Parses a TOML file into pairs of dotted setting name and value in Kafka's text format, with arrays joined by
/// commas.
pub(super) fn parse(text: &str) -> Result<Vec<(String, String)>, TomlFileError> {
    let table = text.parse::<toml::Table>().or_else(|error| {
        let Some(text) = with_qualified_names(text) else { return Err(error) };
        text.parse().map_err(|other: toml::de::Error| {
            // For the same problem prefer the first error, which quotes the line as the user wrote it.
            // Otherwise the first error may only be about conflicting names.
            if other.message() == error.message() { error } else { other }
        })
    });
    let table = table.map_err(|error| TomlFileError::Syntax {
        hint: invisible_character_hint(text, &error),
        source: Box::new(error),
    })?;
    let mut entries = Vec::new();
    flatten("", &Value::Table(table), &mut entries)?;
    Ok(entries)
}

/// Returns a hint if the line of a parse error contains an invisible non-ASCII space, and otherwise an empty
/// string.
fn invisible_character_hint(text: &str, error: &toml::de::Error) -> &'static str {
    let position = error.span().map_or(0, |span| span.start);
    let line = text.get(..position).map_or(0, |before| before.matches('\n').count());
    let has_unicode_space =
        text.lines().nth(line).is_some_and(|line| line.contains(['\u{a0}', '\u{202f}', '\u{3000}']));
    if has_unicode_space {
        "there is a no-break space in this line: a blank has to take its place\n"
    } else {
        ""
    }
}

/// Rewrites `text` so that each name is fully qualified and quoted: `dirs = ..` under `[log]` becomes
/// `"log.dirs" = ..`. This permits a name that is a prefix of another, such as `max.connections` and
/// `max.connections.per.ip`, which TOML would otherwise require to be both a value and a table. Returns `None`
/// if the text is not TOML or contains arrays of tables.
fn with_qualified_names(text: &str) -> Option<String> {
    let source = Source::new(text);
    let (mut events, mut errors) = (Vec::<Event>::new(), Vec::<ParseError>::new());
    parse_document(&source.lex().into_vec(), &mut RecursionGuard::new(&mut events, DEPTH_MAX), &mut errors);
    if !errors.is_empty() {
        return None;
    }
    let mut rewritten = String::with_capacity(text.len() * 2);
    let mut section: Vec<String> = Vec::new();
    let mut key_parts: Vec<String> = Vec::new();
    // The position up to which the input has been copied, and the nesting depth within a value.
    let (mut copied_to, mut depth) = (0, 0);
    for event in &events {
        let span = event.span();
        match event.kind() {
            EventKind::ArrayTableOpen => return None,
            EventKind::ArrayOpen | EventKind::InlineTableOpen => depth += 1,
            EventKind::ArrayClose | EventKind::InlineTableClose => depth -= 1,
            _ if depth > 0 => {}
            EventKind::SimpleKey => {
                if key_parts.is_empty() {
                    rewritten.push_str(text.get(copied_to..span.start())?);
                }
                let mut key_part = std::borrow::Cow::Borrowed("");
                source.get(event)?.decode_key(&mut key_part, &mut errors);
                key_parts.push(key_part.into_owned());
            }
            EventKind::KeyValSep => {
                let name = section.iter().chain(&key_parts).map(String::as_str).collect::<Vec<_>>().join(".");
                rewritten.push_str(&Value::String(name).to_string());
                key_parts.clear();
                copied_to = span.start();
            }
            EventKind::StdTableOpen => {
                rewritten.push_str(text.get(copied_to..span.start())?);
                copied_to = span.end();
            }
            EventKind::StdTableClose => {
                section = std::mem::take(&mut key_parts);
                copied_to = span.end();
            }
            _ => {}
        }
    }
    rewritten.push_str(text.get(copied_to..)?);
    Some(rewritten)
}

fn flatten(name: &str, value: &Value, entries: &mut Vec<(String, String)>) -> Result<(), TomlFileError> {
    let Value::Table(table) = value else {
        entries.push((name.to_owned(), value_to_text(name, value)?));
        return Ok(());
    };
    for (key, value) in table {
        // TOML treats non-ASCII spaces as part of the name.
        let key = key.trim();
        let name = if name.is_empty() { key.to_owned() } else { format!("{name}.{key}") };
        flatten(&name, value, entries)?;
    }
    Ok(())
}

fn value_to_text(name: &str, value: &Value) -> Result<String, TomlFileError> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Integer(number) => Ok(number.to_string()),
        Value::Float(number) => Ok(number.to_string()),
        Value::Boolean(value) => Ok(value.to_string()),
        Value::Array(values) => {
            let items: Result<Vec<_>, _> = values.iter().map(|value| value_to_text(name, value)).collect();
            Ok(items?.join(","))
        }
        Value::Table(_) | Value::Datetime(_) => {
            Err(TomlFileError::UnsupportedValue { name: name.to_owned() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_and_dotted_names_are_equivalent() {
        let forms = [
            "log.retention.ms = 5\nlisteners = ['A://:1', 'B://:2']",
            "listeners = 'A://:1,B://:2'\n[log.retention]\nms = 5",
            "'log.retention.ms' = '5'\nlisteners = 'A://:1,B://:2'",
        ];
        for form in forms {
            let mut entries = parse(form).expect("legal");
            entries.sort();
            let expect = [("listeners", "A://:1,B://:2"), ("log.retention.ms", "5")];
            assert_eq!(entries, expect.map(|(k, v)| (k.to_owned(), v.to_owned())), "{form}");
        }
        assert!(parse("a = ").is_err());
        assert!(parse("a = 1979-05-27").is_err());
        assert!(parse("a = [{b = 1}]").is_err());
    }
    /// Checks that one setting's name may be a prefix of another's. Plain TOML requires a name to be either a
    /// value or a table, which users who write settings do not expect.
    #[test]
    fn name_may_be_a_prefix_of_another() {
        for form in [
            "max.connections = 5\nmax.connections.per.ip = 3",
            "max.connections.per.ip = 3\nmax.connections = 5",
            "[max]\nconnections = 5 # all\nconnections.per.ip = 3",
            "[max]\nconnections = 5\n[max.connections.per]\nip = 3",
            "[max.connections]\n'per'.ip = 3\n[max]\nconnections = 5",
            "max = {connections = 5}\nmax.connections.per.ip = 3",
        ] {
            let mut entries = parse(form).unwrap_or_else(|error| panic!("{form}: {error}"));
            entries.sort();
            let expect = [("max.connections", "5"), ("max.connections.per.ip", "3")];
            assert_eq!(entries, expect.map(|(k, v)| (k.to_owned(), v.to_owned())), "{form}");
        }
    }

    #[test]
    fn no_break_space_after_a_name_is_trimmed() {
        assert_eq!(parse("node.id\u{a0}= 3"), Ok(vec![("node.id".to_owned(), "3".to_owned())]));
    }

    #[test]
    fn parse_error_points_at_the_actual_problem() {
        let error =
            parse("log = 1\nlog.dirs = '/a'\nnode.id = ").expect_err("a value is missing").to_string();
        assert!(error.contains("line 3"), "{error}");
        let error = parse("log = 1\nlog.dirs = '/a'\nlog.dirs = '/b'")
            .expect_err("the key is duplicated")
            .to_string();
        assert!(error.contains("line 3") && error.contains("duplicate key"), "{error}");
        let error = parse("log.dirs = /a").expect_err("no quotes").to_string();
        assert!(error.contains("log.dirs = /a"), "{error}");
        let error =
            parse("node.id =\u{a0}3").expect_err("a no-break space is not TOML whitespace").to_string();
        assert!(error.contains("no-break space"), "{error}");
        assert!(parse(&format!("a = 1\na.b = {}", "[".repeat(100_000))).is_err());
    }
}

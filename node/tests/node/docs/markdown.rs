//! Markdown formatting for the generated pages.

use highwater_core::config::{BROKER, CLIENT_METRICS, GROUP, TOPIC};
use std::fmt::Write;

/// Returns a page's title, followed by the command that regenerates the page.
pub(crate) fn title(title: &str) -> String {
    format!("# {title}\n\nThis page is generated. To regenerate it: `{}`\n", super::UPDATE_COMMAND)
}

pub(crate) fn table<const N: usize>(columns: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut text = format!("\n| {} |\n|{}\n", columns.join(" | "), " --- |".repeat(N));
    for row in rows {
        writeln!(text, "| {} |", row.join(" | ")).expect("writing to a String cannot fail");
    }
    text
}

/// Formats `text` as inline code.
pub(crate) fn code(text: &str) -> String {
    // In a table, a pipe ends the cell even inside inline code.
    format!("`{}`", text.replace('|', "\\|"))
}

/// Formats spans in backticks and literals (see [`is_literal`]) as code, and escapes all other text.
pub(crate) fn prose(text: &str) -> String {
    let spans = text.split('`').enumerate();
    spans.map(|(index, span)| if index % 2 == 1 { code(span) } else { format_words(span) }).collect()
}

fn format_words(text: &str) -> String {
    let word = |word: &str| {
        let name = word.trim_end_matches(['.', ',', ';', ':', ')']);
        if is_literal(name) { format!("{}{}", code(name), &word[name.len()..]) } else { escaped(word) }
    };
    text.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

/// Whether a word is a flag, an internal topic, an address, an assignment, or the name of a setting.
fn is_literal(word: &str) -> bool {
    word.starts_with("--")
        || word.starts_with("__")
        || word.contains("://")
        || word.contains(['=', '@'])
        || is_setting(word)
}

fn is_setting(name: &str) -> bool {
    let has = |schema: highwater_core::config::ConfigSchema| schema.definitions().any(|d| d.name == name);
    name.contains('.') && [BROKER, TOPIC, GROUP, CLIENT_METRICS].into_iter().any(has)
}

fn escaped(text: &str) -> String {
    let escape = |c: char| if "\\*_<>|[]".contains(c) { format!("\\{c}") } else { c.to_string() };
    text.chars().map(escape).collect()
}

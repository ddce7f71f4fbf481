//! Counts the production lines that match patterns which make code hard to read. Each count may only decrease.

use super::{is_production, sources};

/// A discouraged code pattern: advice on what to write instead, a predicate that detects the pattern in a line,
/// and the expected number of matching lines.
type DiscouragedPattern = (&'static str, fn(&str) -> bool, usize);

const DISCOURAGED_PATTERNS: [DiscouragedPattern; 4] = [
    ("write one assignment for each variable", assigns_a_tuple, 699),
    ("write `if` where a condition is meant", |line| line.contains(".filter(|_| "), 185),
    ("give the error a type", |line| line.contains("-> Result<") && line.contains(", String>"), 196),
    ("write \"at most N\"", has_vague_quantity, 7),
];

fn assigns_a_tuple(line: &str) -> bool {
    let line = line.trim_start();
    line.strip_prefix("let ").unwrap_or(line).starts_with('(') && line.contains(") = (")
}

fn has_vague_quantity(line: &str) -> bool {
    let comment = line.split_once("//").map_or("", |(_, comment)| comment).to_lowercase();
    comment.contains("so many") || comment.contains("so long")
}

#[test]
fn discouraged_patterns_only_become_rarer() {
    let mut sources = sources();
    sources.retain(|source| is_production(source, &["core", "net-tcp", "node", "sim"]));
    let lines = Vec::from_iter(sources.iter().flat_map(|source| source.production_lines()));
    let mut failures = Vec::new();
    for (advice, is_match, allowed) in DISCOURAGED_PATTERNS {
        let count = lines.iter().filter(|(_, line)| is_match(line)).count();
        if count > allowed {
            failures.push(format!("{count} lines, and {allowed} are allowed: {advice}"));
        } else if count < allowed {
            failures.push(format!("only {count} lines are left of {allowed} ({advice}): lower the count"));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

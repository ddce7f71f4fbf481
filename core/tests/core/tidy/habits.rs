//! Counts the production lines that match patterns which make code hard to read. Each count may only decrease.

use super::{production, sources};

/// A discouraged code pattern: advice on what to write instead, a predicate that detects the pattern in a line,
/// and the expected number of matching lines.
type Habit = (&'static str, fn(&str) -> bool, usize);

const HABITS: [Habit; 4] = [
    ("write one assignment for each variable", assigns_a_tuple, 816),
    ("write `if` where a condition is meant", |line| line.contains(".filter(|_| "), 211),
    ("give the error a type", |line| line.contains("-> Result<") && line.contains(", String>"), 375),
    ("write \"at most N\"", says_so_many, 252),
];

fn assigns_a_tuple(line: &str) -> bool {
    let line = line.trim_start();
    line.strip_prefix("let ").unwrap_or(line).starts_with('(') && line.contains(") = (")
}

fn says_so_many(line: &str) -> bool {
    let comment = line.split_once("//").map_or("", |(_, comment)| comment).to_lowercase();
    comment.contains("so many") || comment.contains("so long")
}

#[test]
fn habits_only_get_rarer() {
    let mut sources = sources();
    sources.retain(|source| production(source, &["core", "net-tcp", "node", "sim"]));
    let lines = Vec::from_iter(sources.iter().flat_map(|source| source.production_lines()));
    let mut complaints = Vec::new();
    for (advice, shows, allowed) in HABITS {
        let count = lines.iter().filter(|(_, line)| shows(line)).count();
        if count > allowed {
            complaints.push(format!("{count} lines, and {allowed} are allowed: {advice}"));
        } else if count < allowed {
            complaints.push(format!("only {count} lines are left of {allowed} ({advice}): lower the count"));
        }
    }
    assert!(complaints.is_empty(), "{complaints:#?}");
}

//! Turns the exports of `llvm-cov` into a list of unreached code and a coverage table by module.

use crate::DECISION_MODULES;
use crate::error::{Error, IoResultExt, Result};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;

/// The line and branch coverage of one source file after a seed sweep.
#[derive(Debug, Default)]
pub(super) struct FileCoverage {
    /// For each line that contains code, keyed by line number, whether the line was executed.
    lines: BTreeMap<usize, bool>,
    /// The line and column of untaken branches on lines that were executed. Holds at most one branch per line.
    branches: Vec<(usize, usize)>,
}

/// The coverage of each source file, keyed by its path relative to the workspace root.
pub(super) type CoverageByFile = BTreeMap<String, FileCoverage>;

#[derive(Deserialize)]
struct LlvmCovExport {
    data: Vec<ExportData>,
}

#[derive(Deserialize)]
struct ExportData {
    files: Vec<ExportFile>,
}

#[derive(Deserialize)]
struct ExportFile {
    filename: String,
    /// The coverage segments of the file, each as `(line, column, count, has_count, starts_region, is_gap)`.
    segments: Vec<(usize, usize, u64, bool, bool, bool)>,
}

/// Parses the exports of `llvm-cov`: line coverage comes from the lcov export, and untaken branches from the
/// JSON export.
pub(super) fn parse_exports(root: &Path, lcov: &str, json: &str) -> Result<CoverageByFile> {
    let relative =
        |path: &str| Path::new(path).strip_prefix(root).unwrap_or(Path::new(path)).display().to_string();
    let mut files = CoverageByFile::new();
    let mut path = String::new();
    for line in lcov.lines() {
        if let Some(name) = line.strip_prefix("SF:") {
            path = relative(name);
        } else if let Some((number, count)) = line.strip_prefix("DA:").and_then(|rest| rest.split_once(',')) {
            let number = number.parse().map_err(|cause| Error::malformed("llvm-cov's lines", cause))?;
            files.entry(path.clone()).or_default().lines.insert(number, count != "0");
        }
    }
    let export: LlvmCovExport =
        serde_json::from_str(json).map_err(|cause| Error::malformed("llvm-cov's JSON", cause))?;
    for exported in export.data.into_iter().flat_map(|data| data.files) {
        let file = files.entry(relative(&exported.filename)).or_default();
        for (line, column, count, has_count, starts_region, is_gap) in exported.segments {
            let is_untaken = has_count && starts_region && !is_gap && count == 0;
            let is_line_listed = file.branches.last().is_some_and(|(listed, _)| *listed == line);
            if is_untaken && file.lines.get(&line) == Some(&true) && !is_line_listed {
                file.branches.push((line, column));
            }
        }
    }
    Ok(files)
}

impl FileCoverage {
    /// Returns the first and last line number of each range of consecutive code lines that were never executed.
    fn unreached_ranges(&self) -> Vec<(usize, usize)> {
        let mut runs: Vec<(usize, usize)> = Vec::new();
        let mut is_in_run = false;
        for (&number, &is_reached) in &self.lines {
            match runs.last_mut() {
                _ if is_reached => {}
                Some((_, last)) if is_in_run => *last = number,
                _ => runs.push((number, number)),
            }
            is_in_run = !is_reached;
        }
        runs
    }

    /// Formats one report line for each range of unreached lines and each untaken branch, in source order.
    fn format_unreached(&self, path: &str, source: &str) -> String {
        let source: Vec<&str> = source.lines().collect();
        let text = |line: usize| source.get(line - 1).copied().unwrap_or_default();
        let mut entries = Vec::new();
        for (first, last) in self.unreached_ranges() {
            let line_range = if first == last { first.to_string() } else { format!("{first}-{last}") };
            entries.push((first, format!("{path}:{line_range}: never run: {}\n", text(first).trim())));
        }
        for &(line, column) in &self.branches {
            let branch = text(line).get(column - 1..).unwrap_or_default();
            entries.push((line, format!("{path}:{line}:{column}: branch not taken: {branch}\n")));
        }
        entries.sort();
        entries.into_iter().map(|(_, entry)| entry).collect()
    }
}

/// Returns the module of a source file: the prefix of `path` up to the directory or file stem directly below
/// `src/`.
fn module(path: &str) -> &str {
    let name_start = path.find("src/").map_or(0, |index| index + "src/".len());
    let name_length = path[name_start..].find(['/', '.']).unwrap_or(path.len() - name_start);
    &path[..name_start + name_length]
}

/// Formats all unreached lines and untaken branches, under a heading for each module.
pub(super) fn format_unreached_by_module(root: &Path, files: &CoverageByFile) -> Result<String> {
    let mut list = String::new();
    let mut heading = "";
    for (path, file) in files {
        let entries = file.format_unreached(path, &std::fs::read_to_string(root.join(path)).with_path(path)?);
        if !entries.is_empty() && module(path) != heading {
            heading = module(path);
            list += &format!("\n## {heading}\n");
        }
        list += &entries;
    }
    Ok(list)
}

#[derive(Default)]
struct CoverageTotals {
    lines: usize,
    reached: usize,
    branches_untaken: usize,
}

impl CoverageTotals {
    fn add(&mut self, file: &FileCoverage) {
        self.lines += file.lines.len();
        self.reached += file.lines.values().filter(|is_reached| **is_reached).count();
        self.branches_untaken += file.branches.len();
    }

    fn format_row(&self, name: &str) -> String {
        let Self { lines, reached, branches_untaken } = self;
        let percent = 100.0 * *reached as f64 / (*lines).max(1) as f64;
        format!("{name:<36}{lines:>7}{reached:>9}{percent:>7.1} %{branches_untaken:>20}\n")
    }
}

/// Formats the coverage table: one row per module, and a combined row for the modules that contain decision
/// logic (`DECISION_MODULES`), which the table marks with an asterisk.
pub(super) fn format_table(files: &CoverageByFile) -> String {
    let mut modules: BTreeMap<&str, CoverageTotals> = BTreeMap::new();
    let mut decision_totals = CoverageTotals::default();
    for (path, file) in files {
        modules.entry(module(path)).or_default().add(file);
        if is_decision_module(module(path)) {
            decision_totals.add(file);
        }
    }
    let mut table = format!("\n{:<36}{:>7}{:>9}{:>29}\n", "module", "lines", "reached", "branches not taken");
    for (name, totals) in &modules {
        let mark = if is_decision_module(name) { " *" } else { "" };
        table += &totals.format_row(&format!("{name}{mark}"));
    }
    table + "\n* contains decision logic\n" + &decision_totals.format_row("together")
}

fn is_decision_module(module: &str) -> bool {
    DECISION_MODULES.iter().any(|directory| Path::new(module).starts_with(directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files() -> CoverageByFile {
        let lcov = "SF:/w/core/src/quorum/log.rs\nDA:1,7\nDA:2,0\nDA:4,0\nDA:5,7\nDA:6,0\nend_of_record\n\
                    SF:/w/core/src/retention.rs\nDA:1,0\nend_of_record\n";
        let json = r#"{"data": [{"files": [{"filename": "/w/core/src/quorum/log.rs", "segments": [
            [1, 1, 7, true, true, false], [2, 1, 0, true, true, false], [5, 1, 7, true, true, false],
            [5, 6, 0, true, true, false], [5, 8, 0, false, false, false]]}]}]}"#;
        parse_exports(Path::new("/w"), lcov, json).expect("both exports are well-formed")
    }

    #[test]
    fn unreached_lines_are_joined_and_a_branch_is_listed_only_on_a_line_that_ran() {
        let list =
            files()["core/src/quorum/log.rs"].format_unreached("log.rs", "a\n  b\n// c\nd\ne || f\ng\n");
        assert_eq!(
            list,
            "log.rs:2-4: never run: b\nlog.rs:5:6: branch not taken: f\nlog.rs:6: never run: g\n"
        );
    }

    #[test]
    fn combined_total_counts_only_the_decision_modules() {
        let table = format_table(&files());
        let last: Vec<_> = table.lines().last().expect("it has rows").split_whitespace().collect();
        assert_eq!(last, ["together", "5", "2", "40.0", "%", "1"]);
        assert!(table.contains("core/src/retention "), "{table}");
    }
}

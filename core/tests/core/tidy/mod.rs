//! Tests that scan the workspace's sources to enforce the rules, such as the invariants of ARCHITECTURE.md, that
//! neither the compiler nor clippy can check.

mod discouraged_patterns;
mod settings;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

struct SourceFile {
    path: String,
    text: String,
}

/// Reads all Rust files of the workspace, except for the tidy tests themselves. Paths are relative to the
/// workspace root.
fn sources() -> Vec<SourceFile> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("core/ is inside the workspace");
    let mut paths = Vec::new();
    for top in ["core", "net-tcp", "node", "sim"] {
        collect_rust_files(&root.join(top), &mut paths);
    }
    assert!(paths.len() > 20, "found only {} files: the workspace root is wrong", paths.len());
    paths
        .into_iter()
        .map(|file| SourceFile {
            path: file.strip_prefix(root).expect("found below the root").display().to_string(),
            text: fs::read_to_string(&file).expect("a source file is readable UTF-8"),
        })
        .filter(|source| !source.path.starts_with("core/tests/core/tidy/"))
        .collect()
}

fn collect_rust_files(dir: &Path, paths: &mut Vec<PathBuf>) {
    let mut entries: Vec<_> =
        fs::read_dir(dir).expect("a source folder").flatten().map(|e| e.path()).collect();
    entries.sort();
    for path in entries {
        if path.is_dir() && !path.ends_with("target") {
            collect_rust_files(&path, paths);
        } else if path.extension().is_some_and(|e| e == "rs") {
            paths.push(path);
        }
    }
}

impl SourceFile {
    /// Returns the file's lines with their numbers, which start at 1, except for items under `#[cfg(test)]`.
    /// Relies on rustfmt's layout, in which an item ends at the indentation at which it starts.
    fn production_lines(&self) -> Vec<(usize, &str)> {
        let mut retained = Vec::new();
        let mut lines = (1..).zip(self.text.lines());
        while let Some((number, line)) = lines.next() {
            let Some(indent) = line.strip_suffix("#[cfg(test)]").filter(|indent| indent.trim().is_empty())
            else {
                retained.push((number, line));
                continue;
            };
            let ends_item = |line: &str| !line.starts_with([' ', '/']) && line.ends_with(['}', ';', ',']);
            lines.find(|(_, line)| line.strip_prefix(indent).is_some_and(ends_item));
        }
        retained
    }
}

/// Returns `path:line: text` for each non-test line that contains one of `patterns` outside a comment, in the
/// files that `filter` accepts.
fn find_violations(filter: impl Fn(&SourceFile) -> bool, patterns: &[&str]) -> Vec<String> {
    let sources: Vec<_> = sources().into_iter().filter(filter).collect();
    assert!(!sources.is_empty(), "the rule matches no files: have they moved?");
    let mut lines = Vec::new();
    for source in &sources {
        for (number, line) in source.production_lines() {
            let code = line.split("//").next().unwrap_or_default();
            if patterns.iter().any(|p| code.contains(p)) {
                lines.push(format!("{}:{number}: {}", source.path, line.trim()));
            }
        }
    }
    lines
}

fn assert_none(rule: &str, violations: &[String]) {
    assert!(violations.is_empty(), "{rule}\n{}", violations.join("\n"));
}

/// Returns whether `source` is production code below one of the directories in `crates`: it is in a `src/`
/// directory and is not named `tests.rs`.
fn is_production(source: &SourceFile, crates: &[&str]) -> bool {
    let path = &source.path;
    crates.iter().any(|c| path.starts_with(&format!("{c}/")))
        && path.contains("/src/")
        && !path.ends_with("/tests.rs")
}

/// Returns whether `source` is production code of the broker crate outside the `excluded` paths, which are
/// relative to `node/broker/src/`.
fn is_broker_except(source: &SourceFile, excluded: &[&str]) -> bool {
    let is_excluded = |prefix: &&str| source.path.starts_with(&format!("node/broker/src/{prefix}"));
    is_production(source, &["node/broker"]) && !excluded.iter().any(is_excluded)
}

#[test]
fn code_after_a_test_item_is_checked_too() {
    let text =
        "one\n#[cfg(test)]\nmod tests;\ntwo\n    #[cfg(test)]\n    fn f() {\n        g();\n    }\nthree";
    let source = SourceFile { path: String::new(), text: text.to_owned() };
    assert_eq!(source.production_lines(), [(1, "one"), (4, "two"), (9, "three")]);
}

#[test]
fn every_select_is_biased() {
    let mut violations = Vec::new();
    for source in sources() {
        for (position, _) in source.text.match_indices("select! {") {
            let body = source.text[position + "select! {".len()..].trim_start();
            if !body.starts_with("biased;") {
                let line = source.text[..position].lines().count();
                violations.push(format!("{}:{line}", source.path));
            }
        }
    }
    assert_none("an unbiased select! draws from a generator that a seed does not control", &violations);
}

#[test]
fn shell_has_no_global_state() {
    let rule = "simulated nodes share one process: state must belong to a node";
    let shell = |s: &SourceFile| is_production(s, &["node", "net-tcp"]);
    assert_none(
        rule,
        &find_violations(shell, &["OnceLock", "LazyLock", "lazy_static!", "once_cell", "static mut "]),
    );
    let statics: Vec<_> = find_violations(shell, &["static "])
        .into_iter()
        .filter(|l| !l.contains("'static ") && l.contains(": ") && l.contains(" = "))
        .filter(|l| !l.starts_with("node/broker/src/runtime/cell.rs"))
        // A constant function pointer is no state.
        .filter(|l| !l.contains(r#": extern "C" fn() = "#))
        .collect();
    assert_none(rule, &statics);
}

#[test]
fn core_has_no_clock_thread_file_or_socket() {
    let violations = find_violations(
        |s| {
            ["core/src/", "core/batch/src/", "core/codec/src/", "core/protocol/src/", "core/rest/src/"]
                .iter()
                .any(|dir| s.path.starts_with(dir))
        },
        &[
            "std::fs",
            "std::net::Tcp",
            "std::net::Udp",
            "ToSocketAddrs",
            "std::thread",
            "std::env",
            "Instant::now",
            "SystemTime",
            "tokio",
            "rand::",
        ],
    );
    assert_none("core is sans-IO: these are inputs", &violations);
}

#[test]
fn components_do_not_depend_on_the_node() {
    let is_component = |s: &SourceFile| is_broker_except(s, &["api/", "node.rs", "broker.rs"]);
    let violations = find_violations(is_component, &["crate::node", "crate::api", "crate::broker"]);
    assert_none(
        "components receive the handles that they need, such as NodeView and PartitionShell",
        &violations,
    );
}

#[test]
fn handlers_do_not_depend_on_the_node() {
    let non_handlers = [
        "api/mod.rs",
        "api/authorization.rs",
        "api/request_limits.rs",
        "api/oversized.rs",
        "api/disk_usage.rs",
    ];
    let is_handler = |s: &SourceFile| is_broker_except(s, &non_handlers) && s.path.contains("/api/");
    assert_none(
        "handlers use the authorization checks of their Call",
        &find_violations(is_handler, &["crate::node", "&Node", "<Node>"]),
    );
}

#[test]
fn the_release_profile_optimises_every_crate() {
    let manifest = include_str!("../../../../Cargo.toml");
    let settings: Vec<_> = manifest
        .split("\n[")
        .filter(|table| table.starts_with("profile.release"))
        .flat_map(str::lines)
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once("opt-level"))
        .collect();
    assert!(!settings.is_empty(), "found no opt-level in the release profile of Cargo.toml");
    for (package, level) in settings {
        let is_unoptimised = level.trim_start_matches([' ', '=']).starts_with('0');
        assert!(!is_unoptimised, "the release profile must optimise every crate: {package}opt-level{level}");
    }
}

#[test]
fn the_commands_do_not_depend_on_the_broker() {
    let node = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node");
    for name in [
        "cluster-client",
        "command-support",
        "input",
        "mirror",
        "operations",
        "os",
        "record-commands",
        "records",
        "registry-client",
    ] {
        let manifest = fs::read_to_string(node.join(name).join("Cargo.toml")).expect("a manifest");
        for heavy in ["highwater-broker", "highwater-platform", "highwater-admin"] {
            assert!(
                !manifest.contains(heavy),
                "each change of the broker would rebuild {name}, through its dependency on {heavy}"
            );
        }
    }
}

#[test]
fn unsafe_lives_in_one_file() {
    let crates = ["core", "net-tcp", "node", "sim"];
    let violations: Vec<_> =
        find_violations(|s| is_production(s, &crates), &["unsafe {", "unsafe fn", "unsafe impl"])
            .into_iter()
            .filter(|l| !l.starts_with("node/os/src/os.rs"))
            .collect();
    assert_none("unsafe belongs in node/os/src/os.rs", &violations);
}

#[test]
fn no_code_handles_poisoning() {
    let is_checked = |s: &SourceFile| is_production(s, &["core", "net-tcp", "node", "sim"]);
    assert_none("use the locks of parking_lot", &find_violations(is_checked, &["PoisonError"]));
}

#[test]
fn only_workers_start_threads() {
    let is_simulated =
        |s: &SourceFile| is_production(s, &["net-tcp"]) || is_broker_except(s, &["runtime/background.rs"]);
    let violations = find_violations(
        is_simulated,
        &["thread::spawn", "thread::Builder", "thread::scope", "background::start", "background::for_each"],
    );
    assert_none("a thread inside the simulator panics: use PartitionShell::workers", &violations);
}

#[test]
fn the_broker_is_the_same_in_both_builds() {
    let violations = find_violations(|s| is_broker_except(s, &[]), &["madsim"]);
    assert_none("inject differences through Platform or Runtime", &violations);
    let violations = find_violations(|s| is_production(s, &["core", "net-tcp", "node"]), &["cfg!(sim)"]);
    assert_none(
        "a value that the simulator changes is a setting: see sim/src/shared/small_scale.rs",
        &violations,
    );
}

#[test]
fn only_the_clock_reads_the_time() {
    // The real disk is exempt: it waits for the file system, which a test clock cannot speed up.
    let is_timed = |s: &SourceFile| is_broker_except(s, &["runtime/clock.rs", "storage/disk/real.rs"]);
    let violations = find_violations(
        is_timed,
        &["tokio::time", "Instant::now", "SystemTime", "thread::sleep", "Clock::wall", "wall_time"],
    );
    assert_none("a test could not advance this time: use the node's Clock", &violations);
}

#[test]
fn no_test_is_ignored() {
    let violations: Vec<_> =
        sources().iter().filter(|s| s.text.contains("#[ignore")).map(|s| s.path.clone()).collect();
    assert_none("an ignored test is a test that cannot fail", &violations);
}

#[test]
fn files_do_not_exceed_the_line_limit() {
    let violations: Vec<_> = sources()
        .iter()
        .filter(|s| s.text.lines().count() > 800)
        .map(|s| format!("{}: {} lines", s.path, s.text.lines().count()))
        .collect();
    assert_none("split a file before it reaches 800 lines", &violations);
}

#[test]
fn every_code_is_explained() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/internals/codes.md");
    let page = fs::read_to_string(page).expect("codes.md is readable");
    let explained: BTreeSet<&str> = codes(&page).collect();
    let mut violations = Vec::new();
    for source in sources() {
        let unknown: BTreeSet<&str> = codes(&source.text).filter(|code| !explained.contains(code)).collect();
        violations.extend(unknown.into_iter().map(|code| format!("{}: {code}", source.path)));
    }
    assert_none("docs/internals/codes.md must explain every oracle code and bug code", &violations);
}

/// Returns the oracle codes (such as O7 and L2) and known-bug codes (such as CQ-11) that occur in `text`.
fn codes(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_').filter(|token| {
        let prefix = token.bytes().take_while(u8::is_ascii_uppercase).count();
        let (prefix, number) = token.split_at(prefix);
        let number = match prefix {
            "O" | "L" => Some(number).filter(|number| (1..=2).contains(&number.len())),
            _ if prefix.len() == 2 => number.strip_prefix('-').filter(|number| number.len() == 2),
            _ => None,
        };
        number.is_some_and(|number| number.bytes().all(|byte| byte.is_ascii_digit()))
    })
}

#[test]
fn guards_cannot_be_disabled_by_a_cargo_feature() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("core/ is inside the workspace");
    for manifest in ["core", "net-tcp", "net-tcp/client", "node", "node/broker", "sim"] {
        let text = fs::read_to_string(root.join(manifest).join("Cargo.toml")).expect("a manifest");
        assert!(!text.contains("[features]"), "{manifest}: guards are switched by cfg(sim) only");
    }
}

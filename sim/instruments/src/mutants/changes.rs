//! Finds the functions of the working tree that a range of commits changed, for `--changed-in`.
//!
//! Later commits may have renamed, reformatted or moved those functions. `git blame` can look through such
//! commits: if it is told to ignore a commit, it attributes each of the commit's lines to the most similar line
//! of the parent.

use super::sites::Mutant;
use crate::cargo::capture_stdout;
use crate::error::{IoResultExt, Result};
use crate::parallel::in_parallel;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::str::FromStr;

/// The commits that `to` contains and `from` does not, like git's `from..to`.
#[derive(Clone, Debug)]
pub(super) struct CommitRange {
    from: String,
    to: String,
}

impl FromStr for CommitRange {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        match text.split_once("..") {
            Some((from, to)) if !from.is_empty() && !to.is_empty() && !to.starts_with('.') => {
                Ok(Self { from: from.to_owned(), to: to.to_owned() })
            }
            _ => Err("name two commits, such as d2540c6..HEAD"),
        }
    }
}

impl CommitRange {
    /// Keeps the mutants whose function has a line of code that a commit of this range added or changed.
    pub(super) fn retain_in_changed_functions(
        &self,
        mutants: &mut Vec<Mutant>,
        root: &Path,
        work_dir: &Path,
        threads: usize,
    ) -> Result<()> {
        let commits = git(root, &["rev-list", &format!("{}..{}", self.from, self.to)])?;
        let commits: BTreeSet<&str> = commits.lines().collect();
        let later_commits = work_dir.join("later-commits.txt");
        std::fs::write(&later_commits, git(root, &["rev-list", &format!("{}..HEAD", self.to)])?)
            .with_path(&later_commits)?;
        let ignore_later = format!("--ignore-revs-file={}", later_commits.display());
        let stop_at_start = format!("^{}", self.from);

        let files = Vec::from_iter(mutants.iter().map(|mutant| mutant.file.clone()).collect::<BTreeSet<_>>());
        let lines = in_parallel(threads, &files, |file| {
            let blame =
                git(root, &["blame", "--porcelain", "-w", "-C", &ignore_later, &stop_at_start, "--", file])?;
            Ok(code_lines_from(&commits, &blame))
        })?;
        let changed_lines: BTreeMap<_, _> = files.into_iter().zip(lines).collect();
        mutants.retain(|mutant| {
            changed_lines[&mutant.file].range(mutant.function_lines.clone()).next().is_some()
        });
        Ok(())
    }
}

fn git(root: &Path, arguments: &[&str]) -> Result<String> {
    capture_stdout(Command::new("git").current_dir(root).args(arguments))
}

/// Returns the numbers of the lines that `blame`, the output of `git blame --porcelain`, attributes to one of
/// `commits`. Comments, blank lines and lines of mere punctuation do not count.
fn code_lines_from(commits: &BTreeSet<&str>, blame: &str) -> BTreeSet<usize> {
    let mut changed = BTreeSet::new();
    // Each line of the file has a header, "commit old-number number", and then its text behind a tab.
    let mut pending_number = None;
    for line in blame.lines() {
        if let Some(text) = line.strip_prefix('\t') {
            let is_code = !text.trim_start().starts_with("//") && text.contains(char::is_alphanumeric);
            changed.extend(pending_number.take().filter(|_| is_code));
        } else if let [commit, _, number, ..] = line.split(' ').collect::<Vec<_>>()[..]
            && commits.contains(commit)
        {
            pending_number = number.parse::<usize>().ok();
        }
    }
    changed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutants::sites;

    fn commit(root: &Path, source: &str) -> String {
        std::fs::write(root.join("a.rs"), source).expect("the folder is writable");
        git(root, &["add", "a.rs"]).expect("git runs");
        git(root, &["-c", "user.name=Test", "-c", "user.email=test@example.com", "commit", "-m", "Change"])
            .expect("git runs");
        git(root, &["rev-parse", "HEAD"]).expect("git runs").trim().to_owned()
    }

    #[test]
    fn changed_function_is_found_after_a_renaming_and_a_new_comment_is_no_change() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let root = folder.path();
        git(root, &["init"]).expect("git runs");
        let from = commit(root, "fn kept() {\n    close(file);\n}\nfn changed() {\n    open(path);\n}\n");
        let changed = "fn kept() {\n    // Why.\n    close(file);\n}\nfn changed() {\n    open(path);\n    sync(path);\n}\n";
        let to = commit(root, changed);
        let renamed = changed.replace("path", "log_path").replace("file", "log_file");
        commit(root, &renamed);

        let mut mutants = sites::find("a.rs", &renamed).expect("the source parses");
        CommitRange { from, to }.retain_in_changed_functions(&mut mutants, root, root, 1).expect("git runs");
        let descriptions: Vec<_> = mutants.iter().map(|mutant| mutant.description.as_str()).collect();
        assert_eq!(descriptions, ["`open(log_path)` is left out", "`sync(log_path)` is left out"]);
    }

    #[test]
    fn range_needs_both_ends() {
        for text in ["d2540c6", "d2540c6..", "..HEAD", "a...b"] {
            assert!(text.parse::<CommitRange>().is_err(), "{text}");
        }
    }
}

//! Writes the copy of the source tree that contains the mutants. The developer's own files are never modified.

use super::sites::{self, Mutant};
use crate::cargo::capture_stdout;
use crate::error::{Error, IoResultExt, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The names of files and directories that contain only tests or test support, and are never mutated.
const TEST_FILES: [&str; 4] = ["tests", "tests.rs", "testing.rs", "audit.rs"];

/// An in-memory snapshot of the workspace's files, taken when the command starts.
#[derive(Debug)]
pub(super) struct SourceTree {
    root: PathBuf,
    files: BTreeMap<String, Vec<u8>>,
}

impl SourceTree {
    /// Reads all files that git tracks, and all untracked files that git does not ignore.
    pub(super) fn read(root: &Path) -> Result<Self> {
        let arguments = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
        let names = capture_stdout(Command::new("git").current_dir(root).args(arguments))?;
        let mut files = BTreeMap::new();
        for name in names.split('\0').filter(|name| root.join(name).is_file()) {
            files.insert(name.to_owned(), fs::read(root.join(name)).with_path(name)?);
        }
        Ok(Self { root: root.to_owned(), files })
    }

    fn source(&self, name: &str) -> Result<&str> {
        let bytes = self.files.get(name).ok_or_else(|| Error::malformed(name, "git does not know it"))?;
        str::from_utf8(bytes).map_err(|cause| Error::malformed(name, cause))
    }

    /// Returns all possible mutants in the given files and directories.
    pub(super) fn mutants(&self, paths: &[String]) -> Result<Vec<Mutant>> {
        if let Some(path) = paths.iter().find(|path| !self.files.keys().any(|name| is_source_in(name, path)))
        {
            return Err(Error::NoSources(path.clone()));
        }
        let mut mutants = Vec::new();
        for name in self.files.keys().filter(|name| paths.iter().any(|path| is_source_in(name, path))) {
            mutants.extend(
                sites::find(name, self.source(name)?).map_err(|cause| Error::malformed(name, cause))?,
            );
        }
        Ok(mutants)
    }

    /// Writes this tree to `copy_dir` with the mutants inserted, and returns a hash of all files except the
    /// Markdown files, which no program reads.
    ///
    /// Files whose contents are already correct are not rewritten, so cargo rebuilds only what has changed.
    pub(super) fn write(&self, copy_dir: &Path, mutants: &[Mutant]) -> Result<u64> {
        let mut files = self.files.clone();
        for name in mutants.iter().map(|mutant| &mutant.file) {
            let file_mutants: Vec<_> =
                mutants.iter().enumerate().filter(|(_, mutant)| mutant.file == *name).collect();
            files.insert(name.clone(), sites::insert_mutants(self.source(name)?, &file_mutants).into_bytes());
        }
        let packages: BTreeSet<_> = mutants.iter().filter_map(|mutant| package_of(&mutant.file)).collect();
        for package in packages {
            let name = format!("{package}/src/lib.rs");
            let library = files.get_mut(&name).ok_or_else(|| Error::NoSources(package.to_owned()))?;
            library.extend(b"#[allow(dead_code)]\nmod switch;\n");
            files.insert(format!("{package}/src/switch.rs"), include_bytes!("switch.rs").to_vec());
        }

        remove_stale(copy_dir, &files)?;
        for (name, bytes) in &files {
            self.write_file(name, bytes, &copy_dir.join(name))?;
        }
        let read_by_programs = files.iter().filter(|(name, _)| !name.ends_with(".md"));
        Ok(sites::hash(read_by_programs.flat_map(|(name, bytes)| name.bytes().chain(bytes.iter().copied()))))
    }

    fn write_file(&self, name: &str, bytes: &[u8], path: &Path) -> Result<()> {
        if fs::read(path).is_ok_and(|existing| existing == bytes) {
            return Ok(());
        }
        fs::create_dir_all(path.parent().expect("the file is inside the copy")).with_path(path)?;
        fs::write(path, bytes).with_path(path)?;
        // Copy the permissions, so that scripts stay executable. `switch.rs` has no original to copy them from.
        if let Ok(original) = fs::metadata(self.root.join(name)) {
            fs::set_permissions(path, original.permissions()).with_path(path)?;
        }
        Ok(())
    }
}

/// Removes the files that an earlier run copied and that no longer exist in the source tree.
fn remove_stale(copy_dir: &Path, files: &BTreeMap<String, Vec<u8>>) -> Result<()> {
    fs::create_dir_all(copy_dir).with_path(copy_dir)?;
    let list = copy_dir.join(".copied");
    let copied = if list.exists() { fs::read_to_string(&list).with_path(&list)? } else { String::new() };
    for name in copied.lines().filter(|name| !files.contains_key(*name) && copy_dir.join(name).exists()) {
        fs::remove_file(copy_dir.join(name)).with_path(name)?;
    }
    fs::write(&list, files.keys().map(|name| format!("{name}\n")).collect::<String>()).with_path(&list)
}

/// Returns the directory of the package that contains the source file `name`, or `None` if the file is not
/// under a `src/` directory.
fn package_of(name: &str) -> Option<&str> {
    name.split_once("/src/").map(|(package, _)| package)
}

/// Whether the file `name` is a non-test Rust source of a package, and is equal to or below `path`.
fn is_source_in(name: &str, path: &str) -> bool {
    let is_for_tests = name.split('/').any(|part| TEST_FILES.contains(&part));
    Path::new(name).starts_with(path) && name.ends_with(".rs") && package_of(name).is_some() && !is_for_tests
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_selects_the_sources_below_it_except_tests() {
        assert!(is_source_in("core/schema/src/avro/parse.rs", "core/schema/"));
        assert!(is_source_in("core/schema/src/guid.rs", "core/schema/src/guid.rs"));
        assert!(!is_source_in("core/src/shared/mod.rs", "core/src/share"));
        assert!(!is_source_in("core/schema/src/protobuf/tests/print.rs", "core/schema"));
        assert!(!is_source_in("core/schema/fuzz/fuzz_targets/json.rs", "core/schema"));
    }
}

//! Finds the files that a Protobuf schema imports, as `protoc -I` does.

use super::file::SchemaFile;
use highwater_operations::CliError;
use highwater_schema::{SchemaType, protobuf};
use std::path::{Component, Path, PathBuf};

/// How long a chain of imports may be. The search recurses along it.
const CHAIN_MAX: usize = 100;

/// The transitive imports of a file, except built-in files.
#[derive(Default)]
pub(super) struct Imports {
    /// The names in the file's own `import` statements.
    pub(super) direct: Vec<String>,
    /// The imported files in dependency order.
    pub(super) files: Vec<Imported>,
}

pub(super) struct Imported {
    /// The name in the `import` statement, which serializers use as the subject.
    pub(super) name: String,
    pub(super) file: SchemaFile,
    /// The names in its own `import` statements.
    pub(super) direct: Vec<String>,
}

impl Imports {
    /// Resolves each import to the first directory that has it. Skips the names in `given`.
    pub(super) fn find(file: &SchemaFile, directories: &[PathBuf], given: &[&str]) -> Result<Self, CliError> {
        if directories.is_empty() {
            return Ok(Self::default());
        }
        if file.kind != SchemaType::Protobuf {
            return Err(CliError::usage(format!(
                "-I finds the imports of Protobuf, and {} is {}: name what it uses with --reference",
                file.name, file.kind
            )));
        }
        if let Some(wrong) = directories.iter().find(|directory| !directory.is_dir()) {
            return Err(CliError::usage(format!("-I {}: there is no such directory", wrong.display())));
        }
        let mut search = Search { directories, given, chain: Vec::new(), files: Vec::new() };
        let direct = search.visit(file)?;
        Ok(Self { direct, files: search.files })
    }
}

/// Orders the import path for one of two checkouts: directories nearer to `file` come first, those nearer to `other`
/// last.
pub(super) fn own_first(directories: &[PathBuf], file: &SchemaFile, other: &SchemaFile) -> Vec<PathBuf> {
    let nearness = |directory: &Path, file: &SchemaFile| {
        let [directory, file] =
            [directory, Path::new(&file.name)].map(|path| path.canonicalize().unwrap_or_default());
        directory.components().zip(file.components()).take_while(|(one, other)| one == other).count()
    };
    let mut directories = directories.to_vec();
    // A pipe belongs to no checkout.
    if [file, other].iter().all(|it| Path::new(&it.name).is_file()) {
        directories
            .sort_by_cached_key(|directory| nearness(directory, other).cmp(&nearness(directory, file)));
    }
    directories
}

struct Search<'a> {
    directories: &'a [PathBuf],
    given: &'a [&'a str],
    /// The imports that lead to the present file.
    chain: Vec<String>,
    files: Vec<Imported>,
}

impl Search<'_> {
    /// Adds what a file imports, and returns the names of its direct imports.
    fn visit(&mut self, importer: &SchemaFile) -> Result<Vec<String>, CliError> {
        let names =
            protobuf::imports(&importer.text).map_err(|reason| importer.invalid(&reason.to_string()))?;
        for name in &names {
            if self.given.contains(&name.as_str()) || self.files.iter().any(|known| known.name == *name) {
                continue;
            }
            if let Some(start) = self.chain.iter().position(|earlier| earlier == name) {
                let cycle = self.chain[start..].join(" -> ");
                return Err(
                    importer.invalid(&format!("its imports form a cycle, {cycle} -> {name}: remove one"))
                );
            }
            if self.chain.len() == CHAIN_MAX {
                return Err(importer.invalid(&format!("imports are nested more than {CHAIN_MAX} deep")));
            }
            let file = SchemaFile::read(&self.locate(importer, name)?, Some(SchemaType::Protobuf))?;
            self.chain.push(name.clone());
            let direct = self.visit(&file)?;
            self.chain.pop();
            self.files.push(Imported { name: name.clone(), file, direct });
        }
        Ok(names)
    }

    fn locate(&self, importer: &SchemaFile, name: &str) -> Result<PathBuf, CliError> {
        // Otherwise a schema could make the command publish files from anywhere.
        let stays_inside = Path::new(name).components().all(|part| matches!(part, Component::Normal(_)));
        if !stays_inside {
            return Err(
                importer.invalid(&format!("write the import {name:?} as a path below a directory of -I"))
            );
        }
        self.directories.iter().map(|directory| directory.join(name)).find(|path| path.is_file()).ok_or_else(|| {
            CliError::new(format!(
                "{} imports {name:?}, which no directory of -I has\n  add its directory, or name its subject with --reference",
                importer.name
            ))
        })
    }
}

//! Runs cargo, and reads the executables and the compiler's errors from its JSON messages.

use crate::error::{Error, IoResultExt, Result};
use serde::Deserialize;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Returns a cargo command that runs in the workspace at `root`, without the environment variables that would
/// change the build.
pub(crate) fn command(root: &Path) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(root);
    // `cargo run` sets variables that describe this package. The build script of `ring` watches them, so they
    // would trigger a full rebuild. Exported compiler flags would override those in .cargo/sim.toml.
    let removed_prefixes =
        ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_TARGET_DIR", "CARGO_ENCODED_RUSTFLAGS", "RUSTFLAGS"];
    for (name, _) in std::env::vars_os() {
        if removed_prefixes.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(&name);
        }
    }
    cargo
}

/// An executable that cargo has built.
#[derive(Clone, Debug)]
pub(crate) struct Executable {
    /// The name of the cargo target that produced the executable.
    pub(crate) name: String,
    pub(crate) path: PathBuf,
    /// The directory of the executable's package, which tests expect as their working directory.
    pub(crate) package_dir: PathBuf,
    /// Whether the executable is a test binary.
    pub(crate) is_test: bool,
}

/// A compiler error or warning, as cargo reports it in JSON.
#[derive(Clone, Debug, Deserialize)]
struct CompilerDiagnostic {
    level: String,
    rendered: Option<String>,
    spans: Vec<DiagnosticSpan>,
}

#[derive(Clone, Debug, Deserialize)]
struct DiagnosticSpan {
    file_name: String,
    line_start: usize,
}

#[derive(Deserialize)]
#[serde(tag = "reason", rename_all = "kebab-case")]
enum CargoMessage {
    CompilerArtifact {
        manifest_path: PathBuf,
        target: CargoTarget,
        profile: CargoProfile,
        executable: Option<PathBuf>,
    },
    CompilerMessage {
        message: CompilerDiagnostic,
    },
    #[serde(other)]
    Other,
}

#[derive(Deserialize)]
struct CargoTarget {
    name: String,
}

#[derive(Deserialize)]
struct CargoProfile {
    test: bool,
}

/// The result of a cargo build: whether it succeeded, the compiler's errors, and the executables that it
/// produced.
#[derive(Debug)]
pub(crate) struct BuildOutput {
    has_succeeded: bool,
    errors: Vec<CompilerDiagnostic>,
    executables: Vec<Executable>,
}

impl BuildOutput {
    /// Runs the cargo command and parses its JSON messages. Cargo's progress output goes to the terminal. A
    /// compilation failure still returns `Ok`.
    pub(crate) fn run(cargo: &mut Command) -> Result<Self> {
        let output =
            cargo.arg("--message-format=json").stderr(Stdio::inherit()).output().with_path("cargo")?;
        let mut build =
            Self { has_succeeded: output.status.success(), errors: Vec::new(), executables: Vec::new() };
        // Macros and build scripts may print lines of their own.
        for line in String::from_utf8_lossy(&output.stdout).lines().filter(|line| line.starts_with('{')) {
            match serde_json::from_str(line).map_err(|cause| Error::malformed("cargo's messages", cause))? {
                CargoMessage::CompilerArtifact { manifest_path, target, profile, executable: Some(path) } => {
                    let package_dir =
                        manifest_path.parent().expect("a manifest has a parent directory").to_owned();
                    let is_test = profile.test;
                    build.executables.push(Executable { name: target.name, path, package_dir, is_test });
                }
                CargoMessage::CompilerMessage { message } if message.level == "error" => {
                    build.errors.push(message);
                }
                _ => {}
            }
        }
        Ok(build)
    }

    /// Returns whether any compiler error has a span that starts within `lines` of `file`.
    pub(crate) fn has_error_in(&self, file: &str, lines: &RangeInclusive<usize>) -> bool {
        let mut spans = self.errors.iter().flat_map(|error| &error.spans);
        spans.any(|span| span.file_name == file && lines.contains(&span.line_start))
    }

    /// Returns the built executables, or an error with the compiler's messages if the build failed.
    pub(crate) fn executables(self) -> Result<Vec<Executable>> {
        if self.has_succeeded {
            return Ok(self.executables);
        }
        let output = self.errors.into_iter().filter_map(|error| error.rendered).collect();
        Err(Error::Failed { program: "cargo".to_owned(), output })
    }
}

/// Runs `command` and returns its standard output. If the command fails, the error contains its standard error.
pub(crate) fn capture_stdout(command: &mut Command) -> Result<String> {
    let output = command.output().with_path(command.get_program())?;
    if !output.status.success() {
        let program = command.get_program().display().to_string();
        return Err(Error::Failed { program, output: String::from_utf8_lossy(&output.stderr).into_owned() });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

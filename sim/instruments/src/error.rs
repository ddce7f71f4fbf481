//! The error type of the `cargo instruments` commands.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// The reason why a `cargo instruments` command failed.
#[derive(Debug)]
pub(crate) enum Error {
    /// A file could not be read or written, or a program could not be started.
    Io { path: PathBuf, cause: io::Error },
    /// A file or a program's output could not be parsed, or lacks expected content.
    Malformed { input: String, cause: String },
    /// A child process exited with a failure status.
    Failed { program: String, output: String },
    /// An LLVM tool is not installed in the LLVM version that rustc uses.
    LlvmMissing { tool: &'static str, version: String },
    /// The `--only` flag of `cargo instruments mutants` names a mutant (an injected bug) that does not exist in
    /// the source tree or does not compile.
    UnknownMutant(String),
    /// `--paths` names a path that contains no library sources.
    NoSources(String),
    /// `--tests` names a test binary that `cargo test` does not build.
    UnknownTests { name: String, known: Vec<String> },
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(crate) fn malformed(input: impl fmt::Display, cause: impl fmt::Display) -> Self {
        Self::Malformed { input: input.to_string(), cause: cause.to_string() }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io { path, cause } => write!(f, "{}: {cause}", path.display()),
            Self::Malformed { input, cause } => write!(f, "cannot read {input}: {cause}"),
            Self::Failed { program, output } => write!(f, "{program} failed\n{output}"),
            Self::UnknownMutant(name) => {
                write!(f, "there is no mutant {name}: its code has changed, or it does not compile")
            }
            Self::NoSources(path) => {
                write!(
                    f,
                    "{path} has no sources of a library; name a path from the root, such as core/schema/src"
                )
            }
            Self::UnknownTests { name, known } => {
                write!(f, "there is no test binary named {name}; the test binaries are {}", known.join(", "))
            }
            Self::LlvmMissing { tool, version } => write!(
                f,
                "{tool} of LLVM {version} is not installed; run `rustup component add llvm-tools`, or on Debian \
                 `apt-get install llvm-{version}`"
            ),
        }
    }
}

/// Extension trait that converts an I/O error into [`Error::Io`] by attaching the affected path.
pub(crate) trait IoResultExt<T> {
    fn with_path(self, path: impl AsRef<Path>) -> Result<T>;
}

impl<T> IoResultExt<T> for io::Result<T> {
    fn with_path(self, path: impl AsRef<Path>) -> Result<T> {
        self.map_err(|cause| Error::Io { path: path.as_ref().to_owned(), cause })
    }
}

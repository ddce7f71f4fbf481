//! Writes files with secrets, and formats client settings for Java and librdkafka.

use highwater_broker::config::text;
use highwater_core::config::ConfigMap;
use highwater_core::security::jaas;
use highwater_core::security::sasl::Mechanism;
use highwater_operations::CliError;
use highwater_operations::change::ChangeMode;
use serde::Serialize;
use std::fs::{DirBuilder, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: usize = 1 << 20;

#[derive(Serialize)]
pub(in crate::cli) struct Listed {
    pub(super) name: String,
    pub(super) purpose: String,
    pub(super) is_new: bool,
}

/// A directory whose files only their owner can read.
#[derive(Serialize)]
pub(in crate::cli) struct Folder {
    pub(super) dir: PathBuf,
    pub(super) files: Vec<Listed>,
    #[serde(skip)]
    mode: ChangeMode,
}

impl Folder {
    /// Creates the directory. In a dry run, neither this function nor [`Folder::keep`] writes anything.
    pub(in crate::cli) fn open(dir: &Path, mode: ChangeMode) -> Result<Self, CliError> {
        let made = match mode {
            ChangeMode::Apply => DirBuilder::new().recursive(true).mode(0o700).create(dir),
            ChangeMode::DryRun if dir.ancestors().any(Path::is_file) => {
                Err(io::ErrorKind::NotADirectory.into())
            }
            ChangeMode::DryRun => Ok(()),
        };
        let made = made.and_then(|()| std::path::absolute(dir));
        Ok(Self {
            dir: made.map_err(|error| CliError::new(format!("{}: {error}", dir.display())))?,
            files: Vec::new(),
            mode,
        })
    }

    pub(in crate::cli) fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    /// Replaces a file in one step, because a node may read it at any moment.
    pub(in crate::cli) fn write(&self, name: &str, text: &str) -> Result<(), CliError> {
        let (path, temp_path) = (self.path(name), self.path(&format!(".{name}.{}", std::process::id())));
        let write = || -> io::Result<()> {
            let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temp_path)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            std::fs::rename(&temp_path, &path)
        };
        write().map_err(|error| CliError::new(format!("{path}: {error}")))
    }

    /// Writes a file unless it exists. Returns the file's contents.
    pub(super) fn keep(&mut self, name: &str, purpose: &str, text: &str) -> Result<String, CliError> {
        let path = self.dir.join(name);
        let is_new = !path.exists();
        self.files.push(Listed { name: name.to_owned(), purpose: purpose.to_owned(), is_new });
        if is_new {
            if self.mode.is_dry_run() {
                return Ok(text.to_owned());
            }
            self.write(name, text)?;
        }
        text::read_file(&path, FILE_BYTES_MAX)
            .map_err(|reason| CliError::new(format!("{}: {reason}", path.display())))
    }

    /// Transfers the selected files to `owner`, who may then traverse the directory but not list it or open other
    /// files.
    pub(super) fn transfer_ownership(
        &self,
        owner: u32,
        is_for_owner: impl Fn(&str) -> bool,
    ) -> Result<(), CliError> {
        let failed = |path: &Path, error| CliError::new(format!("--owner: {}: {error}", path.display()));
        for file in self.files.iter().filter(|file| is_for_owner(&file.name)) {
            let path = self.dir.join(&file.name);
            std::os::unix::fs::lchown(&path, Some(owner), None).map_err(|error| failed(&path, error))?;
        }
        let mode =
            std::fs::metadata(&self.dir).map_err(|error| failed(&self.dir, error))?.permissions().mode();
        std::fs::set_permissions(&self.dir, Permissions::from_mode(mode | 0o011))
            .map_err(|error| failed(&self.dir, error))
    }
}

/// Returns the uid of a local account. Avoids the C library's lookup, which may load modules: a static program cannot.
pub(super) fn user_id(name: &str) -> Result<u32, CliError> {
    let accounts = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let row = accounts.lines().find(|row| row.split(':').next() == Some(name));
    let number = row.and_then(|row| row.split(':').nth(2)).unwrap_or(name);
    number.parse().map_err(|_| {
        CliError::usage(format!(
            "--owner: /etc/passwd has no account {name}; make it with `useradd --system {name}`, or give its number"
        ))
    })
}

/// Replaces the characters of `name` that are unsafe in a file name.
pub(super) fn stem(name: &str) -> String {
    name.replace(|c: char| !c.is_alphanumeric() && !"-.@".contains(c), "_")
}

/// Lines of a `.properties` file, in ASCII, because Java does not read it as UTF-8.
pub(in crate::cli) fn lines(settings: &[(&str, &str)]) -> String {
    let escaped = |unit: u16| match u8::try_from(unit) {
        Ok(b'\\') => "\\\\".to_owned(),
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    settings
        .iter()
        .map(|(name, value)| format!("{name}={}\n", String::from_iter(value.encode_utf16().map(escaped))))
        .collect()
}

pub(in crate::cli) fn jaas_entry(mechanism: Mechanism, options: &[(&str, &str)]) -> String {
    let module =
        if mechanism == Mechanism::Plain { "plain.PlainLoginModule" } else { "scram.ScramLoginModule" };
    let options =
        String::from_iter(options.iter().map(|(name, value)| format!(" {name}={}", jaas::quote(value))));
    format!("org.apache.kafka.common.security.{module} required{options};")
}

/// A client's credentials.
#[derive(Clone, Copy)]
pub(in crate::cli) enum Identity<'a> {
    Password(Mechanism, &'a str),
    /// The path of a PEM file with the key and the certificate.
    Certificate(&'a str),
}

/// Returns the name, purpose and text of a client's two files. Takes only the addresses and the TLS trust settings from
/// `template`.
pub(in crate::cli) fn of_client(
    user: &str,
    template: &ConfigMap,
    identity: Identity<'_>,
) -> [(String, String, String); 2] {
    let get = |name: &str| template.get(name).map(String::as_str);
    let protocol = match identity {
        Identity::Certificate(_) => "SSL",
        Identity::Password(..)
            if get("security.protocol").is_some_and(|name| name.to_uppercase().contains("SSL")) =>
        {
            "SASL_SSL"
        }
        Identity::Password(..) => "SASL_PLAINTEXT",
    };
    let mut java = vec![
        ("bootstrap.servers", get("bootstrap.servers").unwrap_or_default()),
        ("security.protocol", protocol),
    ];
    let mut librdkafka = java.clone();
    match get("ssl.ca.location")
        .or(get("ssl.truststore.location").filter(|_| get("ssl.truststore.type") == Some("PEM")))
    {
        Some(pem) => {
            java.extend([("ssl.truststore.type", "PEM"), ("ssl.truststore.location", pem)]);
            librdkafka.push(("ssl.ca.location", pem));
        }
        None => java.extend(
            template
                .iter()
                .filter(|(name, _)| name.starts_with("ssl.truststore."))
                .map(|(name, value)| (&**name, &**value)),
        ),
    }
    let entry;
    match identity {
        Identity::Password(mechanism, password) => {
            entry = jaas_entry(mechanism, &[("username", user), ("password", password)]);
            java.extend([("sasl.mechanism", mechanism.name()), ("sasl.jaas.config", &entry)]);
            librdkafka.extend([
                ("sasl.mechanism", mechanism.name()),
                ("sasl.username", user),
                ("sasl.password", password),
            ]);
        }
        Identity::Certificate(pem) => {
            java.extend([("ssl.keystore.type", "PEM"), ("ssl.keystore.location", pem)]);
            librdkafka.extend([("ssl.key.location", pem), ("ssl.certificate.location", pem)]);
        }
    }
    let librdkafka = librdkafka.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    [
        (
            format!("{}.properties", stem(user)),
            format!("{user} in highwater's commands and in Java"),
            lines(&java),
        ),
        (
            format!("{}.librdkafka.conf", stem(user)),
            format!("{user} in kcat and other clients on librdkafka"),
            librdkafka,
        ),
    ]
}

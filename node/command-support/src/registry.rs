//! Which schema registry a command uses: the cluster's own, unless a flag, a setting or a variable names another.

use crate::client_settings;
use crate::connect::{ConnectArgs, block_on};
use crate::output::note;
use clap::Args;
use highwater_client::ConsumedRecord;
use highwater_core::config::ConfigMap;
use highwater_core::sorted::SortedSet;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_records::codec::{CodecOptions, DecodedRecord, Decoder, RecordPart, RecordSchema};
use highwater_registry_client::{Registry, RegistryError, Remote, SchemaResolver, URL_SETTING};
use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The variable that other programs read, too, and that `highwater test` sets.
const VARIABLE: &str = "SCHEMA_REGISTRY_URL";
/// The other variables that `highwater test` sets, each with its equivalent setting.
const COMPANIONS: [(&str, &str); 2] = [
    ("SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO", "basic.auth.user.info"),
    ("SCHEMA_REGISTRY_SSL_CA_LOCATION", "schema.registry.ssl.ca.location"),
];
const FLAG: &str = "--schema-registry";
/// How long a record waits for its schema.
const SCHEMA_WAIT_MAX: Duration = Duration::from_secs(5);

/// The flag of every command that uses schemas.
#[derive(Clone, Debug, Args)]
pub struct RegistryArgs {
    // Not by clap's `env`, whose help would show the variable's password.
    /// The address of the schema registry. Without this flag, the command looks for schema.registry.url in the
    /// --config file, then for $SCHEMA_REGISTRY_URL. If neither is set, it uses the cluster's built-in registry
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
}

/// The URL of an external registry, and the flag, setting or variable that named it.
struct ExternalRegistry {
    origin: &'static str,
    url: String,
}

/// Returns the registry at `url`, which `origin` named. Uses the credentials and CAs in the command's settings.
pub fn remote(origin: &str, url: &str, connect: &ConnectArgs) -> Result<Registry, CliError> {
    let mut settings = connect.settings()?.clone();
    let is_of_variable =
        std::env::var(VARIABLE).is_ok_and(|named| named.trim_end_matches('/') == url.trim_end_matches('/'));
    for (variable, setting) in COMPANIONS {
        if is_of_variable && let Ok(value) = std::env::var(variable) {
            settings.entry(setting.to_owned()).or_insert(value);
        }
    }
    let remote =
        Remote::new(url, &settings).map_err(|cause| CliError::usage(format!("{origin}: {cause}")))?;
    Ok(Registry::at(remote).with_wait_notices())
}

/// Returns the registry that a node's settings name for its web UI, if any.
pub fn web_ui_registry(node_settings: &ConfigMap) -> Result<Option<Remote>, CliError> {
    const URL: &str = "highwater.admin.schema.registry.url";
    const FILE: &str = "highwater.admin.schema.registry.config";
    let setting = |name: &str| node_settings.get(name).filter(|value| !value.trim().is_empty());
    let client = match setting(FILE) {
        Some(path) => client_settings::read(Path::new(path))
            .map_err(|cause| CliError::usage(format!("{FILE}={path}: {cause}")))?,
        None => ConfigMap::new(),
    };
    let (origin, url) = match (setting(URL), client.get(URL_SETTING)) {
        (Some(url), _) => (URL, url),
        (None, Some(url)) => (FILE, url),
        (None, None) if client.is_empty() => return Ok(None),
        (None, None) => {
            return Err(CliError::usage(format!(
                "{FILE}: the file has no {URL_SETTING}, and {URL} is not set"
            )));
        }
    };
    Remote::new(url, &client).map(Some).map_err(|cause| CliError::usage(format!("{origin}: {cause}")))
}

/// The cluster's own registry.
pub fn own(cluster: Client) -> Registry {
    Registry::of_cluster(cluster).with_wait_notices()
}

/// Extends the shell command `command` so that it addresses `registry`, even if a setting or a variable names another
/// registry. The result contains no credentials.
pub fn command_for(command: &str, registry: &Registry, connect: &ConnectArgs) -> Result<String, CliError> {
    if let Some(url) = registry.url() {
        return Ok(format!("{command} {FLAG} {url}"));
    }
    let mut line = format!("{command} --bootstrap {}", connect.bootstrap()?.replace(' ', ""));
    if connect.settings()?.contains_key(URL_SETTING) {
        line = format!("{line} -X {URL_SETTING}=");
    }
    if std::env::var_os(VARIABLE).is_some() {
        line = format!("{VARIABLE}= {line}");
    }
    Ok(line)
}

/// Returns a schema cache for `registry`.
pub fn resolver(registry: Registry) -> Arc<SchemaResolver> {
    SchemaResolver::new(registry, SCHEMA_WAIT_MAX).into()
}

impl RegistryArgs {
    /// Whether the flag is given.
    pub const fn is_given(&self) -> bool {
        self.schema_registry.is_some()
    }

    fn named(&self, connect: &ConnectArgs) -> Result<Option<ExternalRegistry>, CliError> {
        let candidates = [
            (FLAG, self.schema_registry.clone()),
            (URL_SETTING, connect.settings()?.get(URL_SETTING).filter(|url| !url.trim().is_empty()).cloned()),
            (VARIABLE, std::env::var(VARIABLE).ok().filter(|url| !url.trim().is_empty())),
        ];
        Ok(candidates.into_iter().find_map(|(origin, url)| Some(ExternalRegistry { origin, url: url? })))
    }

    /// Returns the flag, setting or variable that names an external registry, if any.
    pub fn origin(&self, connect: &ConnectArgs) -> Result<Option<&'static str>, CliError> {
        Ok(self.named(connect)?.map(|named| named.origin))
    }

    /// The registry for the records of this cluster.
    pub fn registry(&self, connect: &ConnectArgs, cluster: &Client) -> Result<Registry, CliError> {
        match self.named(connect)? {
            Some(ExternalRegistry { origin, url }) => remote(origin, &url, connect),
            None => Ok(own(cluster.clone())),
        }
    }

    /// Returns a schema cache for that registry. Only an invalid flag is an error, because the variable and the file
    /// may be meant for other programs.
    pub fn resolver(&self, connect: &ConnectArgs, cluster: &Client) -> Result<Arc<SchemaResolver>, CliError> {
        match self.registry(connect, cluster) {
            Ok(registry) => Ok(resolver(registry)),
            Err(error) if self.is_given() => Err(error),
            Err(error) => Ok(SchemaResolver::without_registry(&error.to_string()).into()),
        }
    }

    /// Returns a decoder that uses [`Self::resolver`].
    pub fn decoding(
        &self,
        connect: &ConnectArgs,
        cluster: &Client,
        options: CodecOptions,
    ) -> Result<Decoding, CliError> {
        Ok(Decoding::new(Decoder::new(self.resolver(connect, cluster)?, options)))
    }

    /// Runs a command that needs only a registry. With an external registry, it connects to no broker.
    pub fn run<T, F>(&self, connect: &ConnectArgs, work: impl FnOnce(Registry) -> F) -> Result<T, CliError>
    where
        F: Future<Output = Result<T, CliError>>,
    {
        // An explicit --bootstrap selects that cluster's registry, and overrides the variable.
        let named =
            self.named(connect)?.filter(|named| named.origin != VARIABLE || !connect.has_bootstrap_flag());
        block_on(async {
            let registry = match named {
                Some(ExternalRegistry { origin, url }) => remote(origin, &url, connect)?,
                None => own(connect.connect().await?),
            };
            work(registry).await
        })
    }
}

/// Decodes the records that a command prints, and reports failures and guessed schemas on standard error.
#[derive(Debug)]
pub struct Decoding {
    pub decoder: Decoder,
    /// A remedy to print with the first decoding error.
    advice: Option<String>,
    reported_errors: Vec<Arc<str>>,
    /// The topics and parts for which a guessed schema was reported.
    guessed: SortedSet<(Arc<str>, RecordPart)>,
    /// The topics and parts for which a warning has said that a schema id differs between registry contexts.
    ambiguous: SortedSet<(Arc<str>, RecordPart)>,
    /// Whether a warning has said that a record's Protobuf message type is not the first in its schema.
    has_reported_message: bool,
}

impl Decoding {
    /// The maximum number of distinct errors to report.
    const REASONS_MAX: usize = 3;

    pub fn new(decoder: Decoder) -> Self {
        Self {
            decoder,
            advice: None,
            reported_errors: Vec::new(),
            guessed: SortedSet::new(),
            ambiguous: SortedSet::new(),
            has_reported_message: false,
        }
    }

    /// Sets a line of advice that follows the first error.
    #[must_use]
    pub fn advising(self, advice: String) -> Self {
        Self { advice: Some(advice), ..self }
    }

    /// See [`Decoder::decode`].
    pub async fn decode(&mut self, record: &ConsumedRecord) -> DecodedRecord {
        let decoded = self.decoder.decode(record).await;
        if self.reported_errors.len() < Self::REASONS_MAX {
            for (part, it) in decoded.parts() {
                if let Err(reason) = &it.json {
                    self.report_error(record, part.name(), reason);
                }
            }
        }
        for (part, it) in decoded.parts() {
            if let Some(schema) = &it.schema
                && it.json.is_ok()
            {
                self.report_ambiguities(record, part, schema);
            }
        }
        decoded
    }

    /// Reports a guessed schema or a Protobuf message type other than the file's first once, because the JSON shows
    /// neither.
    fn report_ambiguities(&mut self, record: &ConsumedRecord, part: RecordPart, it: &RecordSchema) {
        let topic = &record.lane.topic;
        let ConsumedRecord { lane, offset, .. } = record;
        let location = || format!("the {} of {}-{} at {offset}", part.name(), lane.topic, lane.partition);
        if !it.candidates.is_empty() {
            if self.ambiguous.insert((topic.clone(), part)) {
                note(format!(
                    "the schema for {} is a guess: schema {} differs between {}, and the first was used\n  \
                     {FLAG} URL/contexts/NAME chooses a context",
                    location(),
                    it.id,
                    it.candidates.join(" and ")
                ));
            }
        } else if it.is_guess && self.guessed.insert((topic.clone(), part)) {
            note(format!(
                "the JSON for {} is a guess: its bytes fit schema {}, which was not found in {}\n  \
                 --raw prints the bytes; --json marks each further guess",
                location(),
                it.id,
                part.subject(topic)
            ));
        }
        if !self.has_reported_message
            && let Some(message) = &it.message
        {
            self.has_reported_message = true;
            note(format!(
                "{} is the Protobuf message {message}, but `produce --schema` writes the file's first unless --message names another\n  \
                 --json names the message of each such record; --raw prints the bytes",
                location()
            ));
        }
    }

    fn report_error(&mut self, record: &ConsumedRecord, part: &str, reason: &Arc<str>) {
        if self.reported_errors.contains(reason) {
            return;
        }
        self.reported_errors.push(reason.clone());
        let ConsumedRecord { lane, offset, .. } = record;
        let mut text = format!(
            "the {part} of {}-{} at {offset} is shown as bytes: {reason}",
            lane.topic, lane.partition
        );
        if let Some(advice) = self.advice.take() {
            text += &format!("\n  {advice}");
        } else if **reason == RegistryError::Absent.to_string() {
            text += &format!("\n  {FLAG} URL names another registry");
        }
        if self.reported_errors.len() == Self::REASONS_MAX {
            text += "\n  further reasons are not told; --json has that of each record";
        }
        note(text);
    }
}

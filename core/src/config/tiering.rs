//! A broker's typed settings for tiered storage and backups: the location and credentials of the object store,
//! and the limits for uploads and reads.

use super::InvalidSettingValue;
use super::broker::BrokerSettingsReader;
use super::value::parse_boolean;
use std::fmt;
use std::time::Duration;

/// The location of the object store and the credentials to access it. The URL is validated later, by the code
/// that opens the store.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StoreSettings {
    /// `highwater.tiering.url`: the location of the object store, such as `s3://BUCKET/PREFIX`.
    pub url: String,
    /// `highwater.tiering.endpoint`: the URL of the store's server; `None` uses the cloud provider's endpoint.
    pub endpoint: Option<String>,
    /// `highwater.tiering.region`: the region of the S3 bucket.
    pub region: Option<String>,
    /// `highwater.tiering.access.key.id`: the S3 access key id, or the name of the Azure storage account.
    pub access_key_id: Option<String>,
    /// `highwater.tiering.secret.access.key`: the S3 secret access key, or the key of the Azure storage
    /// account.
    pub secret_access_key: Option<String>,
    /// `highwater.tiering.google.credentials`: a Google service account key, as the path of a JSON file or as
    /// the JSON text itself.
    pub google_credentials: Option<String>,
    /// `highwater.tiering.path.style`: whether S3 requests name the bucket in the path instead of the host.
    /// `None` chooses by endpoint and bucket name.
    pub is_path_style: Option<bool>,
    /// `highwater.tiering.ca.file`: the path of a PEM file with the certificates to trust for the store's
    /// endpoint.
    pub ca_file: Option<String>,
    /// `highwater.tiering.proxy`: the URL of the HTTP proxy through which the node reaches the store.
    pub proxy: Option<String>,
    /// `highwater.tiering.kms.key.id`: the KMS key with which S3 encrypts new objects.
    pub kms_key_id: Option<String>,
    /// `highwater.tiering.storage.class`: the storage class (on Azure, the access tier) of newly uploaded
    /// objects that hold record batches.
    pub storage_class: Option<String>,
}

impl fmt::Debug for StoreSettings {
    /// Formats the settings without the credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreSettings")
            .field("url", &self.url)
            .field("endpoint", &self.endpoint)
            .field("region", &self.region)
            .finish_non_exhaustive()
    }
}

/// A broker's effective settings for tiered storage and backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TieringConfig {
    /// The location and credentials of the object store; `None` if no store is configured.
    pub store: Option<StoreSettings>,
    /// `highwater.tiering.backup`: whether every topic is backed up to the object store, including topics that
    /// are not tiered.
    pub back_up_all_topics: bool,
    /// `highwater.tiering.interval.ms`: the time after which new records are uploaded to the object store even
    /// if they have not reached the target object size.
    pub upload_interval: Duration,
    /// `highwater.tiering.piece.bytes`: the target size of a chunk, the object in which a leader uploads record
    /// batches.
    pub chunk_bytes: usize,
    /// `highwater.tiering.block.bytes`: the size of a block, the part of an uploaded object of record batches
    /// that one request reads from the object store.
    pub block_bytes: usize,
    /// `highwater.tiering.page.entries`: the number of entries in one page of a partition's manifest, the index
    /// of the partition's uploaded objects.
    pub manifest_page_entries: usize,
    /// `highwater.tiering.delete.delay.ms`: how long the store retains objects that the cluster no longer
    /// needs. A restore can go back this far.
    pub delete_delay: Duration,
    /// `highwater.tiering.metadata.interval.ms`: the interval between backups of the cluster metadata to the
    /// object store, while the metadata changes.
    pub backup_interval: Duration,
    /// `highwater.tiering.stop.timeout.ms`: how long a graceful shutdown, a topic deletion or a reduction of
    /// retention waits for the backup in the object store to catch up. Only a shutdown waits more than 5 seconds.
    pub stop_timeout: Duration,
    /// `highwater.tiering.request.timeout.ms`: the base timeout of a request to the object store. A request
    /// gets additional time in proportion to its size.
    pub request_timeout: Duration,
    /// `highwater.tiering.read.memory.bytes`: the node's memory limit for data read from the object store.
    pub read_memory_bytes: usize,
    /// `highwater.tiering.upload.memory.bytes`: the node's memory limit for record batches that are being
    /// uploaded to the object store.
    pub upload_memory_bytes: usize,
    /// `remote.log.manager.task.interval.ms`: the interval between checks whether a partition has data to
    /// upload or delete.
    pub task_interval: Duration,
    /// `remote.log.manager.task.retry.backoff.ms`: the initial backoff after a failed request to the object
    /// store.
    pub retry_backoff: Duration,
    /// `remote.log.manager.task.retry.backoff.max.ms`: the maximum backoff after failed requests to the object
    /// store.
    pub retry_backoff_max: Duration,
    /// `remote.log.manager.copier.thread.pool.size`: the maximum number of concurrent uploads.
    pub uploads_max: usize,
    /// `remote.log.reader.threads`: the maximum number of concurrent reads from the object store.
    pub reads_max: usize,
    /// `remote.log.manager.copy.max.bytes.per.second`: the node's upload rate limit (KIP-956); `None` means
    /// unlimited.
    pub copy_bytes_per_second: Option<u64>,
    /// `remote.log.manager.fetch.max.bytes.per.second`: the node's rate limit for reads from the object store
    /// (KIP-956); `None` means unlimited.
    pub fetch_bytes_per_second: Option<u64>,
    /// `remote.fetch.max.wait.ms`: how long a consumer's fetch may wait for the object store.
    pub fetch_wait_max: Duration,
    /// `remote.list.offsets.request.timeout.ms`: how long a ListOffsets request may wait for the object store.
    pub list_offsets_timeout: Duration,
}

impl TieringConfig {
    pub(super) fn resolve(reader: &BrokerSettingsReader<'_>) -> Self {
        // The definitions of these settings allow no negative values.
        let millis = |name| Duration::from_millis(reader.long(name).unsigned_abs());
        let size = |name| usize::try_from(reader.long(name)).unwrap_or(usize::MAX);
        let rate = |name| reader.limit(name).map(i64::unsigned_abs);
        Self {
            store: StoreSettings::resolve(reader),
            back_up_all_topics: reader.boolean("highwater.tiering.backup"),
            upload_interval: millis("highwater.tiering.interval.ms"),
            chunk_bytes: size("highwater.tiering.piece.bytes"),
            block_bytes: size("highwater.tiering.block.bytes"),
            manifest_page_entries: size("highwater.tiering.page.entries"),
            delete_delay: millis("highwater.tiering.delete.delay.ms"),
            backup_interval: millis("highwater.tiering.metadata.interval.ms"),
            stop_timeout: millis("highwater.tiering.stop.timeout.ms"),
            request_timeout: millis("highwater.tiering.request.timeout.ms"),
            read_memory_bytes: size("highwater.tiering.read.memory.bytes"),
            upload_memory_bytes: size("highwater.tiering.upload.memory.bytes"),
            task_interval: millis("remote.log.manager.task.interval.ms"),
            retry_backoff: millis("remote.log.manager.task.retry.backoff.ms"),
            retry_backoff_max: millis("remote.log.manager.task.retry.backoff.max.ms"),
            uploads_max: size("remote.log.manager.copier.thread.pool.size"),
            reads_max: size("remote.log.reader.threads"),
            copy_bytes_per_second: rate("remote.log.manager.copy.max.bytes.per.second"),
            fetch_bytes_per_second: rate("remote.log.manager.fetch.max.bytes.per.second"),
            fetch_wait_max: millis("remote.fetch.max.wait.ms"),
            list_offsets_timeout: millis("remote.list.offsets.request.timeout.ms"),
        }
    }

    /// Checks that an object store is configured if a setting requires one, that the store's URLs contain no
    /// secrets, and that the unsupported encryption of Aiven's plug-in is not enabled.
    pub(super) fn validate(reader: &BrokerSettingsReader<'_>) -> Result<(), InvalidSettingValue> {
        let Some(store) = StoreSettings::resolve(reader) else {
            let needs_store = ["remote.log.storage.system.enable", "highwater.tiering.backup"];
            return match needs_store.into_iter().find(|name| reader.boolean(name)) {
                Some(name) => Err(InvalidSettingValue(format!(
                    "{name}=true needs an object store: {MISSING_STORE_HINT}"
                ))),
                None => Ok(()),
            };
        };
        // URLs are displayed and logged, so they must not contain a secret. For the same reason the error omits
        // the URL.
        let urls = [
            ("highwater.tiering.url", Some(&store.url)),
            ("highwater.tiering.endpoint", store.endpoint.as_ref()),
        ];
        if let Some((name, _)) = urls.iter().find(|(_, url)| url.is_some_and(|url| may_contain_secret(url))) {
            return Err(InvalidSettingValue(format!(
                "{name} cannot hold a password or a query: put the keys into highwater.tiering.access.key.id and \
                 highwater.tiering.secret.access.key"
            )));
        }
        if reader.boolean("rsm.config.encryption.enabled") {
            return Err(InvalidSettingValue(
                "rsm.config.encryption.enabled=true: this broker does not encrypt what it uploads. Turn on the \
                 bucket's own encryption, and remove this setting"
                    .to_owned(),
            ));
        }
        Ok(())
    }
}

/// The advice appended to errors when a setting requires an object store and none is configured.
pub(super) const MISSING_STORE_HINT: &str =
    "set highwater.tiering.url on every node, for example to file:///mnt/highwater or s3://BUCKET/PREFIX";

impl StoreSettings {
    pub(super) fn resolve(reader: &BrokerSettingsReader<'_>) -> Option<Self> {
        let with_aiven_fallback =
            |name, aiven_name| non_empty_text(reader, name).or_else(|| non_empty_text(reader, aiven_name));
        Some(Self {
            url: non_empty_text(reader, "highwater.tiering.url").or_else(|| aiven_url(reader))?,
            endpoint: with_aiven_fallback("highwater.tiering.endpoint", "rsm.config.storage.s3.endpoint.url"),
            region: with_aiven_fallback("highwater.tiering.region", "rsm.config.storage.s3.region"),
            access_key_id: with_aiven_fallback(
                "highwater.tiering.access.key.id",
                "rsm.config.storage.aws.access.key.id",
            ),
            secret_access_key: with_aiven_fallback(
                "highwater.tiering.secret.access.key",
                "rsm.config.storage.aws.secret.access.key",
            ),
            google_credentials: non_empty_text(reader, "highwater.tiering.google.credentials"),
            is_path_style: with_aiven_fallback(
                "highwater.tiering.path.style",
                "rsm.config.storage.s3.path.style.access.enabled",
            )
            .and_then(|text| parse_boolean(&text)),
            ca_file: non_empty_text(reader, "highwater.tiering.ca.file"),
            proxy: non_empty_text(reader, "highwater.tiering.proxy"),
            kms_key_id: non_empty_text(reader, "highwater.tiering.kms.key.id"),
            storage_class: non_empty_text(reader, "highwater.tiering.storage.class"),
        })
    }
}

/// Returns the value of a setting, treating an empty value as unset. Compose files and Helm charts often set a
/// variable to the empty string to omit it.
fn non_empty_text(reader: &BrokerSettingsReader<'_>, name: &'static str) -> Option<String> {
    reader.text(name).filter(|text| !text.is_empty())
}

/// Builds an `s3://` URL from the bucket and prefix settings of Aiven's tiered storage plug-in. Returns `None`
/// if no bucket is set or if `remote.log.storage.system.enable` is false, in which case Kafka ignores these
/// settings too.
fn aiven_url(reader: &BrokerSettingsReader<'_>) -> Option<String> {
    if !reader.boolean("remote.log.storage.system.enable") {
        return None;
    }
    let bucket = non_empty_text(reader, "rsm.config.storage.s3.bucket.name")?;
    let prefix = non_empty_text(reader, "rsm.config.key.prefix").unwrap_or_default();
    Some(format!("s3://{bucket}/{}", prefix.trim_matches('/')))
}

/// Returns whether a URL contains `USER:PASSWORD@` or a query string; always `false` for a `file://` URL or for
/// text without a scheme. An S3 secret may contain slashes, so the `@` can appear anywhere after the scheme.
fn may_contain_secret(url: &str) -> bool {
    let rest = match url.split_once("://") {
        Some((scheme, rest)) if !scheme.eq_ignore_ascii_case("file") => rest,
        _ => return false,
    };
    rest.contains('?') || rest.split_once('@').is_some_and(|(user, _)| user.contains(':'))
}

#[cfg(test)]
mod tests {
    use super::super::{BrokerConfig, ConfigLayers, ConfigMap};

    fn with_static_config<T>(static_config: &[(&str, &str)], read: impl Fn(&ConfigLayers<'_>) -> T) -> T {
        let empty = ConfigMap::new();
        let static_config =
            static_config.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        read(&ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &static_config })
    }

    const AIVEN: [(&str, &str); 5] = [
        ("remote.log.storage.system.enable", "true"),
        ("rsm.config.storage.s3.bucket.name", "records"),
        ("rsm.config.key.prefix", "east/"),
        ("rsm.config.storage.s3.region", "eu-west-1"),
        ("rsm.config.storage.aws.secret.access.key", "hunter2"),
    ];

    #[test]
    fn aiven_settings_apply_only_while_tiered_storage_is_enabled() {
        let store = with_static_config(&AIVEN, BrokerConfig::resolve)
            .tiering
            .store
            .expect("the settings name a bucket");
        assert_eq!(store.url, "s3://records/east");
        assert_eq!(store.region.as_deref(), Some("eu-west-1"));
        assert_eq!(store.secret_access_key.as_deref(), Some("hunter2"));
        assert!(!format!("{store:?}").contains("hunter2"));

        assert_eq!(with_static_config(&AIVEN[1..], BrokerConfig::resolve).tiering.store, None);
    }

    #[test]
    fn aiven_encryption_is_rejected_instead_of_ignored() {
        let encrypted = [AIVEN[0], AIVEN[1], ("rsm.config.encryption.enabled", "true")];
        assert!(with_static_config(&encrypted, BrokerConfig::validate).is_err());
        assert_eq!(with_static_config(&encrypted[1..], BrokerConfig::validate), Ok(()));
        let own_url = [("highwater.tiering.url", "s3://bucket"), encrypted[2]];
        assert!(with_static_config(&own_url, BrokerConfig::validate).is_err());
    }

    #[test]
    fn a_missing_store_error_names_the_setting_to_set() {
        for name in ["remote.log.storage.system.enable", "highwater.tiering.backup"] {
            let error = with_static_config(&[(name, "true")], BrokerConfig::validate)
                .expect_err("no store is configured");
            assert!(error.0.contains("set highwater.tiering.url"), "{error}");
        }
    }

    #[test]
    fn a_url_with_a_secret_is_rejected_without_revealing_it() {
        for url in ["s3://id:hunter2/x@records", "az://records?sig=hunter2"] {
            let error = with_static_config(&[("highwater.tiering.url", url)], BrokerConfig::validate)
                .expect_err("the URL contains a secret");
            assert!(!error.0.contains("hunter2"), "{error}");
        }
        assert_eq!(
            with_static_config(&[("highwater.tiering.url", "file:///mnt/a:b@c")], BrokerConfig::validate),
            Ok(())
        );
    }
}

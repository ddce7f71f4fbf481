//! Configures `object_store` for each cloud provider: the endpoint and the source of credentials.
//!
//! Credentials in the settings take precedence over all others. Without them, the provider's usual environment
//! variables apply. The instance metadata service is the last resort, and is used only for the provider's own
//! endpoints, so that its credentials never reach another server.

use crate::failure::{ErrorContext, RedactedSecrets};
use crate::http::StoreHttpClient;
use crate::location::{BucketLocation, CloudProvider, is_plain_name};
use crate::permanent_error;
use highwater_core::config::StoreSettings;
use highwater_tier::store::StoreError;
use hyper::Uri;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::PaginatedListStore;
use object_store::{ObjectStore, RetryConfig};
use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;
use url::Url;

const KEY_SETTINGS: &str = "highwater.tiering.access.key.id and highwater.tiering.secret.access.key";
/// The maximum number of bytes read from a Google service account key file, which typically has about 2 KB.
const KEY_FILE_BYTES_MAX: u64 = 1 << 20;

/// The `object_store` traits that the client of a bucket must implement.
pub(crate) trait BucketClient: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> BucketClient for T {}

/// The environment variables for configuring a store. Empty values are omitted, and values are trimmed, because
/// secrets read from files often end with a newline.
pub(crate) struct EnvironmentVariables(BTreeMap<String, String>);

impl EnvironmentVariables {
    pub(crate) fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let trimmed = variables.into_iter().map(|(name, value)| (name, value.trim().to_owned()));
        Self(trimmed.filter(|(_, value)| !value.is_empty()).collect())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    fn first_of(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.get(name))
    }

    /// Returns the `object_store` configuration key and the value of each environment variable that starts with
    /// `prefix` and names such a key.
    fn options<Key: std::str::FromStr>(&self, prefix: &str) -> Vec<(Key, &str)> {
        let matching = self.0.iter().filter(|(name, _)| name.starts_with(prefix));
        matching
            .filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, value.as_str())))
            .collect()
    }
}

/// The inputs from which the client for any of the three cloud providers is built.
pub(crate) struct BucketClientBuilder<'a> {
    pub(crate) bucket: &'a BucketLocation,
    pub(crate) settings: &'a StoreSettings,
    pub(crate) environment: &'a EnvironmentVariables,
    pub(crate) http: StoreHttpClient,
}

type BuildClientResult = Result<(Arc<dyn BucketClient>, ErrorContext), StoreError>;

impl BucketClientBuilder<'_> {
    pub(crate) fn build(&self) -> BuildClientResult {
        match self.bucket.provider {
            CloudProvider::S3 => self.build_s3(),
            CloudProvider::Google => self.build_google(),
            CloudProvider::Azure => self.build_azure(),
        }
    }

    fn build_s3(&self) -> BuildClientResult {
        let Self { bucket, settings, environment, .. } = self;
        let region = settings
            .region
            .as_deref()
            .or_else(|| environment.first_of(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
        let region = region.unwrap_or("us-east-1");
        if !is_plain_name(region) {
            return Err(permanent_error(format!(
                "{region:?} is no region: highwater.tiering.region takes one like eu-west-1"
            )));
        }
        let variables = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
        let custom_endpoint = settings.endpoint.as_deref().or_else(|| environment.first_of(&variables));
        let default_endpoint = format!(
            "https://s3.{region}.amazonaws.com{}",
            if region.starts_with("cn-") { ".cn" } else { "" }
        );
        let mut endpoint = StoreEndpoint::parse(custom_endpoint.unwrap_or(&default_endpoint))?;
        let is_amazon = endpoint.is_amazon_s3();
        // Amazon's certificate does not cover a host name that includes a bucket name with a dot.
        let is_path_style =
            settings.is_path_style.unwrap_or(custom_endpoint.is_some() || bucket.name.contains('.'));
        if !is_path_style {
            endpoint = StoreEndpoint::parse(&endpoint.url.replacen(
                "://",
                &format!("://{}.", bucket.name),
                1,
            ))
            .map_err(|_| {
                permanent_error(
                    "the bucket cannot be a part of this host's name: set highwater.tiering.path.style=true",
                )
            })?;
        }
        let (mut builder, credentials_source) = self.s3_builder_with_credentials(is_amazon)?;
        if is_amazon {
            // Other stores reject or ignore this header.
            builder = builder.with_checksum_algorithm(Checksum::CRC64NVME);
        }
        if let Some(key) = &settings.kms_key_id {
            check_header("highwater.tiering.kms.key.id", key)?;
            builder = builder.with_sse_kms_encryption(key);
        }
        let client = builder
            .with_bucket_name(&bucket.name)
            .with_region(region)
            .with_config(AmazonS3ConfigKey::S3Endpoint, &endpoint.url)
            .with_virtual_hosted_style_request(!is_path_style)
            // Computing the SHA-256 of each chunk would cost more CPU than producing its records.
            .with_unsigned_payload(true)
            // Bulk deletion requires a checksum, and stores disagree about which one.
            .with_disable_bulk_delete(true)
            .with_retry(one_retry())
            .with_http_connector(self.http.clone())
            .build();
        let context = self.error_context(endpoint, credentials_source);
        let client = client.map_err(|error| permanent_error(context.sanitize(&error.to_string())))?;
        Ok((Arc::new(client), context))
    }

    fn s3_builder_with_credentials(
        &self,
        is_amazon: bool,
    ) -> Result<(AmazonS3Builder, &'static str), StoreError> {
        let Self { settings, environment, .. } = self;
        let mut builder = AmazonS3Builder::new();
        match (&settings.access_key_id, &settings.secret_access_key) {
            (Some(id), Some(secret)) => {
                check_header("highwater.tiering.access.key.id", id)?;
                return Ok((builder.with_access_key_id(id).with_secret_access_key(secret), KEY_SETTINGS));
            }
            (None, None) => {}
            _ => return Err(permanent_error(format!("set both {KEY_SETTINGS}, or neither"))),
        }
        for (key, value) in environment.options("AWS_") {
            if matches!(key, AmazonS3ConfigKey::AccessKeyId | AmazonS3ConfigKey::Token) {
                check_header(&key.as_ref().to_ascii_uppercase(), value)?;
            }
            builder = builder.with_config(key, value);
        }
        if environment.get("AWS_ACCESS_KEY_ID").is_some() {
            return Ok((builder, "the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"));
        }
        let has = |name| environment.get(name).is_some();
        let has_role = (has("AWS_WEB_IDENTITY_TOKEN_FILE") && has("AWS_ROLE_ARN"))
            || has("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            || (has("AWS_CONTAINER_CREDENTIALS_FULL_URI") && has("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"));
        let is_metadata_off =
            environment.get("AWS_EC2_METADATA_DISABLED").is_some_and(|it| it.eq_ignore_ascii_case("true"));
        if has_role || (is_amazon && !is_metadata_off) {
            return Ok((builder, "the role of this machine or container"));
        }
        Err(permanent_error(format!(
            "there are no keys for the store: set {KEY_SETTINGS}, or the variables AWS_ACCESS_KEY_ID and \
             AWS_SECRET_ACCESS_KEY"
        )))
    }

    fn build_google(&self) -> BuildClientResult {
        const SETTING: &str = "highwater.tiering.google.credentials";
        let Self { bucket, settings, environment, .. } = self;
        let endpoint =
            StoreEndpoint::parse(settings.endpoint.as_deref().unwrap_or("https://storage.googleapis.com"))?;
        let mut builder = GoogleCloudStorageBuilder::new();
        let mut credentials_source = "GOOGLE_APPLICATION_CREDENTIALS or the service account of this machine";
        if let Some(credentials) = &settings.google_credentials {
            let key = google_key(credentials).map_err(|error| {
                permanent_error(format!("{SETTING} is neither JSON nor a file that can be read: {error}"))
            })?;
            builder = builder.with_service_account_key(key);
            credentials_source = SETTING;
        } else if settings.access_key_id.is_some() || settings.secret_access_key.is_some() {
            return Err(permanent_error(format!(
                "gs:// takes its key from {SETTING}. With HMAC keys, use s3://{} and \
                 highwater.tiering.endpoint=https://storage.googleapis.com",
                bucket.name
            )));
        } else if settings.endpoint.is_some() {
            return Err(permanent_error(format!("there is no key for the store: set {SETTING}")));
        } else {
            for (key, value) in environment.options("GOOGLE_") {
                builder = builder.with_config(key, value);
            }
        }
        let client = builder
            .with_bucket_name(&bucket.name)
            .with_base_url(&endpoint.url)
            .with_retry(one_retry())
            .with_http_connector(self.http.clone())
            .build()
            // The parser's error may quote the key.
            .map_err(|_| {
                permanent_error(format!(
                    "there is no valid key of a service account: check {credentials_source}"
                ))
            })?;
        Ok((Arc::new(client), self.error_context(endpoint, credentials_source)))
    }

    fn build_azure(&self) -> BuildClientResult {
        let Self { bucket, settings, environment, .. } = self;
        let account =
            settings.access_key_id.as_deref().or_else(|| environment.get("AZURE_STORAGE_ACCOUNT_NAME"));
        let Some(account) = account.filter(|account| is_plain_name(account)) else {
            return Err(permanent_error(
                "az:// needs the name of the storage account in highwater.tiering.access.key.id",
            ));
        };
        let default_endpoint = format!("https://{account}.blob.core.windows.net");
        let custom_endpoint =
            settings.endpoint.as_deref().or_else(|| environment.get("AZURE_STORAGE_ENDPOINT"));
        let endpoint = StoreEndpoint::parse(custom_endpoint.unwrap_or(&default_endpoint))?;
        let mut builder = MicrosoftAzureBuilder::new();
        let mut credentials_source = "the AZURE_ variables or the identity of this machine";
        if let Some(key) = &settings.secret_access_key {
            builder = builder.with_access_key(key);
            credentials_source = KEY_SETTINGS;
        } else if settings.endpoint.is_some() {
            return Err(permanent_error(
                "there is no key for the store: set highwater.tiering.secret.access.key",
            ));
        } else {
            for (key, value) in environment.options::<AzureConfigKey>("AZURE_") {
                builder = builder.with_config(key, value);
            }
            if let Some(identity_endpoint) = environment.get("IDENTITY_ENDPOINT") {
                builder = builder.with_msi_endpoint(identity_endpoint);
            }
        }
        let client = builder
            .with_account(account)
            .with_container_name(&bucket.name)
            .with_endpoint(endpoint.url.clone())
            .with_retry(one_retry())
            .with_http_connector(self.http.clone())
            .build()
            .map_err(|_| {
                permanent_error(format!(
                    "there is no valid key of a storage account, in Base64: check {credentials_source}"
                ))
            })?;
        Ok((Arc::new(client), self.error_context(endpoint, credentials_source)))
    }

    fn error_context(&self, endpoint: StoreEndpoint, credentials_source: &'static str) -> ErrorContext {
        let variables = ["AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AZURE_STORAGE_ACCOUNT_KEY"];
        let from_variables = variables.iter().filter_map(|name| self.environment.get(name));
        // Redact the key id too, because users sometimes swap the id and the secret.
        let from_settings = [&self.settings.secret_access_key, &self.settings.access_key_id];
        let secrets = from_settings.into_iter().filter_map(Option::as_deref).chain(from_variables);
        ErrorContext {
            bucket: self.bucket.name.clone(),
            server: endpoint.server,
            credentials_source,
            secrets: RedactedSecrets(
                secrets.filter(|secret| !secret.is_empty()).map(str::to_owned).collect(),
            ),
        }
    }
}

/// Returns a retry policy with a single retry, which covers a connection that the server has just closed.
/// Callers apply their own backoff.
fn one_retry() -> RetryConfig {
    RetryConfig { max_retries: 1, retry_timeout: Duration::from_secs(2), ..RetryConfig::default() }
}

/// Checks that the value of the setting `name` has only visible ASCII characters and no spaces, so that it is
/// safe in an HTTP header. `object_store` panics on an invalid header value.
pub(crate) fn check_header(name: &str, value: &str) -> Result<(), StoreError> {
    if value.chars().all(|c| c.is_ascii_graphic()) {
        return Ok(());
    }
    Err(permanent_error(format!("{name} has a blank, a line break or a character that is not ASCII")))
}

/// Returns the JSON key of a Google service account. `credentials` is either the JSON itself or the path of a
/// file that contains it.
fn google_key(credentials: &str) -> std::io::Result<String> {
    if credentials.starts_with('{') {
        return Ok(credentials.to_owned());
    }
    let mut text = String::new();
    std::fs::File::open(credentials)?.take(KEY_FILE_BYTES_MAX).read_to_string(&mut text)?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// The validated URL of an object store's server.
struct StoreEndpoint {
    /// The URL of the object store's server, without a trailing slash.
    url: String,
    /// The host and port of the object store's server, as they appear in request URIs.
    server: String,
}

impl StoreEndpoint {
    /// Whether the server is Amazon S3. Hosts under `amazonaws.com` also include customers' own load balancers and
    /// instances, which must not receive requests that are signed with the machine's role.
    fn is_amazon_s3(&self) -> bool {
        let Some(host) =
            [".amazonaws.com", ".amazonaws.com.cn"].iter().find_map(|end| self.server.strip_suffix(end))
        else {
            return false;
        };
        let is_s3 =
            |label: &str| label == "s3" || label.starts_with("s3-") || label.starts_with("s3express-");
        let is_region =
            |label: &str| label.matches('-').count() >= 2 && label.ends_with(|c: char| c.is_ascii_digit());
        // Customers choose the labels before the service's, so the name is read from its end.
        let mut labels = host.rsplit('.');
        labels
            .find(|label| is_s3(label) || !(is_region(label) || matches!(*label, "vpce" | "dualstack")))
            .is_some_and(is_s3)
    }

    /// Parses an `http` or `https` URL without user, query or fragment. Both the `url` and the `http` crate
    /// must accept the URL, or `object_store` would panic.
    fn parse(text: &str) -> Result<Self, StoreError> {
        let is_plain = |url: &Url| {
            let has_extra_parts = !url.username().is_empty()
                || url.password().is_some()
                || url.query().is_some()
                || url.fragment().is_some();
            matches!(url.scheme(), "http" | "https") && !has_extra_parts
        };
        let endpoint = Url::parse(text).ok().filter(is_plain).and_then(|url| {
            let server = url.as_str().parse::<Uri>().ok()?.authority()?.to_string();
            Some(Self { url: url.as_str().trim_end_matches('/').to_owned(), server })
        });
        endpoint.ok_or_else(|| {
            permanent_error("the store's endpoint is no URL of a server: highwater.tiering.endpoint takes http://HOST:PORT or https://HOST:PORT")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::StoreEndpoint;

    #[test]
    fn only_hosts_of_the_s3_service_are_amazon_s3() {
        for (host, expected) in [
            ("s3.amazonaws.com", true),
            ("s3.cn-north-1.amazonaws.com.cn", true),
            ("s3-eu-west-1.amazonaws.com", true),
            ("s3-fips.dualstack.us-gov-east-1.amazonaws.com", true),
            ("bucket.vpce-1a2b-3c4d.s3.us-east-1.vpce.amazonaws.com", true),
            ("s3-gateway-12.eu-west-1.elb.amazonaws.com", false),
            ("s3-gateway-12.elb.eu-west-1.amazonaws.com", false),
            ("ec2-192-0-2-1.compute-1.amazonaws.com", false),
            ("s3.example.com", false),
        ] {
            assert_eq!(
                StoreEndpoint::parse(&format!("https://{host}")).unwrap().is_amazon_s3(),
                expected,
                "{host}"
            );
        }
    }
}

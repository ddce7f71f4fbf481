//! Parses the URL of an object store into a directory path or a bucket location.

use crate::permanent_error;
use highwater_tier::store::StoreError;
use percent_encoding::percent_decode_str;
use std::path::{Path, PathBuf};

const URL_FORMS: &str = "file:///DIRECTORY, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX";

/// The cloud provider whose API an object store implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloudProvider {
    S3,
    Google,
    Azure,
}

/// The location of a store in a cloud bucket: the provider, the bucket's name and a prefix for object names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BucketLocation {
    pub(crate) provider: CloudProvider,
    pub(crate) name: String,
    /// The prefix of all object names in the bucket. It is empty or ends with a slash.
    pub(crate) prefix: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StoreLocation {
    /// A directory store at this absolute path.
    Directory(PathBuf),
    Bucket(BucketLocation),
}

impl StoreLocation {
    /// Parses a store's URL or directory path. `home` is the directory to which `~` expands.
    pub(crate) fn parse(url: &str, home: Option<&str>) -> Result<Self, StoreError> {
        let url = url.trim();
        if is_path(url) {
            return parse_directory(url, home);
        }
        let Some((scheme, rest)) = url.split_once(':') else {
            return Err(permanent_error(format!("'{url}' names no store: write {URL_FORMS}")));
        };
        let scheme = scheme.to_ascii_lowercase();
        match (scheme.as_str(), rest.strip_prefix("//")) {
            ("file", after_slashes) => {
                let path = after_slashes.unwrap_or(rest);
                let path =
                    path.strip_prefix("localhost").filter(|path| path.starts_with('/')).unwrap_or(path);
                if !is_path(path) {
                    return Err(permanent_error(format!(
                        "'{url}' names no directory: write file:///{path} for one below the root, or \
                         file://./{path} for one below the working directory"
                    )));
                }
                parse_directory(&percent_decode_str(path).decode_utf8_lossy(), home)
            }
            ("s3" | "s3a", Some(rest)) => parse_bucket(CloudProvider::S3, rest),
            ("gs" | "gcs", Some(rest)) => parse_bucket(CloudProvider::Google, rest),
            ("az" | "azure", Some(rest)) => parse_bucket(CloudProvider::Azure, rest),
            // These messages omit the URL, because a link copied from a cloud console may contain a token.
            ("http" | "https", _) => Err(permanent_error(
                "the store's URL names a server: put that into highwater.tiering.endpoint, and write \
                 s3://BUCKET/PREFIX as the URL",
            )),
            _ => Err(permanent_error(format!("the store's URL must have one of the forms {URL_FORMS}"))),
        }
    }
}

fn is_path(text: &str) -> bool {
    let first = text.split('/').next().unwrap_or_default();
    text.starts_with('/') || matches!(first, "." | ".." | "~")
}

fn parse_directory(path: &str, home: Option<&str>) -> Result<StoreLocation, StoreError> {
    let path = match (path.strip_prefix('~'), home) {
        (None, _) => PathBuf::from(path),
        (Some(rest), Some(home)) => Path::new(home).join(rest.trim_start_matches('/')),
        (Some(_), None) => {
            return Err(permanent_error(format!("HOME is not set, so '{path}' names no directory")));
        }
    };
    std::path::absolute(&path)
        .map(StoreLocation::Directory)
        .map_err(|error| permanent_error(format!("{} names no directory: {error}", path.display())))
}

fn parse_bucket(provider: CloudProvider, rest: &str) -> Result<StoreLocation, StoreError> {
    let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if !is_plain_name(name) {
        return Err(permanent_error(
            "the store's URL must begin with the name of a bucket, which has only letters, digits, '.', '-' and \
             '_'. A server and its port go into highwater.tiering.endpoint",
        ));
    }
    let parts: Vec<&str> = prefix.split('/').filter(|part| !part.is_empty()).collect();
    let is_invalid =
        |part: &&str| matches!(*part, "." | "..") || part.contains(|c: char| c.is_control() || c == '?');
    if parts.iter().any(is_invalid) {
        return Err(permanent_error(
            "the prefix in the store's URL cannot have '.', '..', '?' or control characters",
        ));
    }
    let prefix = parts.iter().map(|part| format!("{part}/")).collect();
    Ok(StoreLocation::Bucket(BucketLocation { provider, name: name.to_owned(), prefix }))
}

/// Whether `text` starts with an ASCII letter or digit, and otherwise has only those, `.`, `-` and `_`. Such a
/// name needs no escaping in a host name or a URL path.
pub(crate) fn is_plain_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<StoreLocation, String> {
        StoreLocation::parse(url, Some("/home/ada")).map_err(|error| error.message)
    }

    #[test]
    fn parses_common_forms_of_directory_urls() {
        let working_dir = std::env::current_dir().expect("tests run in a directory");
        for (url, path) in [
            ("file:///mnt/a b", PathBuf::from("/mnt/a b")),
            ("file:///mnt/a%20b/", PathBuf::from("/mnt/a b")),
            ("FILE://localhost/mnt", PathBuf::from("/mnt")),
            ("file:/mnt", PathBuf::from("/mnt")),
            (" /mnt/50%25 ", PathBuf::from("/mnt/50%25")),
            ("~/store", PathBuf::from("/home/ada/store")),
            ("file://~/store", PathBuf::from("/home/ada/store")),
            ("./store", working_dir.join("store")),
            ("file://./store", working_dir.join("store")),
        ] {
            assert_eq!(parse(url), Ok(StoreLocation::Directory(path)), "{url}");
        }
    }

    #[test]
    fn extra_slashes_in_a_prefix_are_ignored() {
        for url in ["s3://records/a/b", "s3://records/a/b/", "S3://records//a//b"] {
            let expected =
                BucketLocation { provider: CloudProvider::S3, name: "records".into(), prefix: "a/b/".into() };
            assert_eq!(parse(url), Ok(StoreLocation::Bucket(expected)), "{url}");
        }
    }

    #[test]
    fn error_for_invalid_url_suggests_the_correct_form() {
        for (url, advice) in [
            ("file://mnt/store", "file:///mnt/store"),
            ("records/east", "s3://BUCKET/PREFIX"),
            ("https://minio:9000/records?token=hunter2", "highwater.tiering.endpoint"),
            ("s3://minio:9000/records", "highwater.tiering.endpoint"),
            ("s3://id:hunter2@records", "name of a bucket"),
            ("s3://", "name of a bucket"),
            ("s3:/records", "one of the forms"),
            ("s3://records/../other", "prefix"),
        ] {
            let message = parse(url).expect_err(url);
            assert!(message.contains(advice) && !message.contains("hunter2"), "{url}: {message}");
        }
    }
}

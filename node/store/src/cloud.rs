//! An object store in a cloud bucket, implemented with the `object_store` crate.

use crate::connect::StoreConnector;
use crate::failure::{ErrorContext, ErrorResponse, RequestFailure, causes};
use crate::http::{ContentMd5, StoreHttpClient};
use crate::location::{BucketLocation, CloudProvider};
use crate::providers::{BucketClient, BucketClientBuilder, EnvironmentVariables, check_header};
use crate::runtime::StoreRuntime;
use crate::{READ_BYTES_MAX, already_exists_error, permanent_error, too_large_error, transient_error};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::StreamExt;
use highwater_core::config::StoreSettings;
use highwater_tier::probe::PROBE_OBJECT;
use highwater_tier::store::{LIST_PAGE_SIZE, ListedObject, Store, StoreError, StoreFuture};
use md5::{Digest, Md5};
use object_store::list::PaginatedListOptions;
use object_store::path::Path;
use object_store::{Attribute, GetOptions, GetRange, ObjectStoreExt, PutMode, PutOptions, PutPayload};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The `Store` implementation for S3, Google Cloud Storage and Azure. It runs all requests on a tokio runtime
/// that the store owns.
pub(crate) struct CloudStore {
    operations: Arc<BucketOperations>,
    runtime: StoreRuntime,
}

/// The client and settings for requests to one bucket, shared by all requests in flight.
struct BucketOperations {
    client: Arc<dyn BucketClient>,
    /// The prefix of all object names in the bucket. It is empty or ends with a slash.
    prefix: String,
    context: ErrorContext,
    storage_class: Option<String>,
    /// Whether the server has demanded a `Content-MD5` header on uploads. The digest costs more CPU than the
    /// rest of an upload, so it is sent only on demand.
    is_digest_required: AtomicBool,
}

/// The S3 storage classes whose objects must be restored before they can be read.
const ARCHIVE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

impl fmt::Debug for CloudStore {
    /// Formats the store without its bucket client, which holds the credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CloudStore").field("context", &self.operations.context).finish_non_exhaustive()
    }
}

impl CloudStore {
    pub(crate) fn open(
        bucket: &BucketLocation,
        settings: &StoreSettings,
        environment: &EnvironmentVariables,
    ) -> Result<Self, StoreError> {
        check_options(bucket, settings)?;
        let http = StoreHttpClient::new(StoreConnector::new(settings)?);
        let (client, context) = BucketClientBuilder { bucket, settings, environment, http }.build()?;
        let operations = BucketOperations {
            client,
            prefix: bucket.prefix.clone(),
            context,
            storage_class: settings.storage_class.clone(),
            is_digest_required: AtomicBool::new(false),
        };
        Ok(Self { operations: Arc::new(operations), runtime: StoreRuntime::start()? })
    }
}

fn check_options(bucket: &BucketLocation, settings: &StoreSettings) -> Result<(), StoreError> {
    if settings.kms_key_id.is_some() && !matches!(bucket.provider, CloudProvider::S3) {
        return Err(permanent_error(
            "highwater.tiering.kms.key.id is for s3://. Give this bucket a default key instead",
        ));
    }
    let Some(class) = &settings.storage_class else { return Ok(()) };
    // Google's ARCHIVE class is readable immediately, but Azure's access tier of the same name is not.
    let is_offline = matches!(bucket.provider, CloudProvider::Azure) && class.eq_ignore_ascii_case("archive");
    if is_offline || ARCHIVE_CLASSES.iter().any(|archive| class.eq_ignore_ascii_case(archive)) {
        return Err(permanent_error(format!(
            "objects of the class {class} cannot be read at once: choose another highwater.tiering.storage.class"
        )));
    }
    check_header("highwater.tiering.storage.class", class)
}

impl Store for CloudStore {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        let payload = parts.into_iter().filter(|part| !part.is_empty()).collect();
        self.runtime.run(Box::pin(self.operations.clone().put(name.to_owned(), payload, PutMode::Overwrite)))
    }

    fn put_new(&self, name: &str, body: Bytes) -> StoreFuture<()> {
        self.runtime.run(Box::pin(self.operations.clone().put(name.to_owned(), body.into(), PutMode::Create)))
    }

    fn copy(&self, from: &str, to: &str) -> Option<StoreFuture<()>> {
        // The client cannot give a copy a storage class.
        if self.operations.storage_class.is_some() {
            return None;
        }
        Some(self.runtime.run(Box::pin(self.operations.clone().copy(from.to_owned(), to.to_owned()))))
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> StoreFuture<Bytes> {
        self.runtime.run(Box::pin(self.operations.clone().get(name.to_owned(), range)))
    }

    fn delete(&self, name: &str) -> StoreFuture<()> {
        self.runtime.run(Box::pin(self.operations.clone().delete(name.to_owned())))
    }

    fn list(&self, prefix: &str, after: Option<&str>) -> StoreFuture<Vec<ListedObject>> {
        self.runtime.run(Box::pin(self.operations.clone().list(prefix.to_owned(), after.map(str::to_owned))))
    }
}

impl BucketOperations {
    async fn put(
        self: Arc<Self>,
        name: String,
        payload: PutPayload,
        mode: PutMode,
    ) -> Result<(), StoreError> {
        let (path, is_conditional) = (self.path(&name)?, mode == PutMode::Create);
        let mut options = PutOptions::from(mode);
        // Cheaper classes bill a minimum size and storage duration, which manifests and leases are far below,
        // so only chunks use the class. The probe object also uses it, to verify that the server supports the
        // class.
        if let Some(class) =
            self.storage_class.clone().filter(|_| name.ends_with(".piece") || name == PROBE_OBJECT)
        {
            options.attributes.insert(Attribute::StorageClass, class.into());
        }
        loop {
            let has_digest = self.is_digest_required.load(Relaxed);
            if has_digest {
                let digest =
                    payload.iter().fold(Md5::new(), |digest, part| digest.chain_update(part)).finalize();
                options
                    .extensions
                    .insert(ContentMd5(STANDARD.encode(digest).parse().expect("Base64 fits a header")));
            }
            let Err(error) = self.client.put_opts(&path, payload.clone(), options.clone()).await else {
                return Ok(());
            };
            if !has_digest && self.response_matches(&error, ErrorResponse::is_digest_required) {
                self.is_digest_required.store(true, Relaxed);
            } else if self.response_matches(&error, ErrorResponse::is_already_exists) {
                return Err(already_exists_error(&name));
            } else if is_conditional && self.response_matches(&error, ErrorResponse::is_not_implemented) {
                return Err(permanent_error(format!(
                    "the server has no conditional writes (If-None-Match), without which two clusters could use one \
                     store. Choose another server: {}",
                    self.to_store_error(&error)
                )));
            } else {
                return Err(self.to_store_error(&error));
            }
        }
    }

    async fn copy(self: Arc<Self>, from: String, to: String) -> Result<(), StoreError> {
        self.client
            .copy(&self.path(&from)?, &self.path(&to)?)
            .await
            .map_err(|error| self.to_store_error(&error))
    }

    async fn get(self: Arc<Self>, name: String, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let range = range.map(GetRange::Bounded);
        let response = match self
            .client
            .get_opts(&self.path(&name)?, GetOptions { range, ..GetOptions::default() })
            .await
        {
            Ok(response) => response,
            Err(error) if self.response_matches(&error, ErrorResponse::is_missing_object) => {
                return Err(StoreError::not_found(&name));
            }
            Err(error) if self.response_matches(&error, ErrorResponse::is_range_beyond_end) => {
                return Ok(Bytes::new());
            }
            Err(error) => return Err(self.to_store_error(&error)),
        };
        let bytes = response.range.end.saturating_sub(response.range.start);
        if bytes > READ_BYTES_MAX {
            return Err(too_large_error(&name, bytes));
        }
        // Allocate the exact size, because the caller accounts for the memory by the buffer's length.
        let bytes = usize::try_from(bytes).expect("at most READ_BYTES_MAX");
        let mut body = Vec::with_capacity(bytes);
        let mut chunks = response.into_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| self.to_store_error(&error))?;
            if chunk.len() > bytes - body.len() {
                return Err(transient_error(format!("the store sent more than the {bytes} bytes of {name}")));
            }
            body.extend_from_slice(&chunk);
        }
        if body.len() < bytes {
            return Err(transient_error(format!(
                "the store sent only {} of {bytes} bytes of {name}",
                body.len()
            )));
        }
        Ok(body.into())
    }

    async fn delete(self: Arc<Self>, name: String) -> Result<(), StoreError> {
        match self.client.delete(&self.path(&name)?).await {
            // Azure deletes in batches, and `object_store` itself parses the result for each object.
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) if self.response_matches(&error, ErrorResponse::is_missing_object) => Ok(()),
            Err(error) => Err(self.to_store_error(&error)),
        }
    }

    async fn list(
        self: Arc<Self>,
        prefix: String,
        after: Option<String>,
    ) -> Result<Vec<ListedObject>, StoreError> {
        let full_prefix = format!("{}{prefix}", self.prefix);
        let mut options = PaginatedListOptions {
            offset: after.as_ref().map(|after| format!("{}{after}", self.prefix)),
            max_keys: Some(LIST_PAGE_SIZE),
            ..PaginatedListOptions::default()
        };
        // A page may be empty without being the last, and some stores return names before the requested start.
        loop {
            let listing = self.client.list_paginated(Some(&full_prefix), options.clone()).await;
            let page = listing.map_err(|error| self.to_store_error(&error))?;
            let mut objects: Vec<ListedObject> = Vec::new();
            for object in &page.result.objects {
                let Some(name) = object.location.as_ref().strip_prefix(&self.prefix) else { continue };
                if name.starts_with(&prefix) && Some(name) > after.as_deref() {
                    objects.push(ListedObject { name: name.to_owned(), bytes: object.size });
                }
            }
            if !objects.is_empty() || page.page_token.is_none() {
                objects.sort_by(|a, b| a.name.cmp(&b.name));
                objects.truncate(LIST_PAGE_SIZE);
                return Ok(objects);
            }
            if page.page_token == options.page_token {
                return Err(transient_error("the store's listing repeats a page"));
            }
            options.page_token = page.page_token;
        }
    }

    fn path(&self, name: &str) -> Result<Path, StoreError> {
        Path::parse(format!("{}{name}", self.prefix))
            .map_err(|_| permanent_error(format!("{name:?} is not the name of an object")))
    }

    fn response_matches(&self, error: &object_store::Error, predicate: fn(&ErrorResponse) -> bool) -> bool {
        RequestFailure::find_in(error)
            .and_then(|failure| failure.store_response(&self.context))
            .is_some_and(predicate)
    }

    fn to_store_error(&self, error: &object_store::Error) -> StoreError {
        if let Some(failure) = RequestFailure::find_in(error) {
            return failure.to_store_error(&self.context);
        }
        // Use only the innermost cause. The outer errors contain the request's URL, which may include a token.
        let cause = causes(error).last().map(ToString::to_string).unwrap_or_default();
        transient_error(format!(
            "the request to {} failed: {}",
            self.context.server,
            self.context.sanitize(&cause)
        ))
    }
}

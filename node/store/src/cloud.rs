//! A store in a bucket, through the crate `object_store`.

use crate::connect::Connector;
use crate::failure::{Answer, Context, Failure, causes};
use crate::http::Http;
use crate::location::Bucket;
use crate::providers::{Client, Environment, Setup};
use crate::runner::Runner;
use crate::{READ_BYTES_MAX, exists, refused, too_large, unavailable};
use bytes::Bytes;
use futures_util::StreamExt;
use highwater_core::config::StoreSettings;
use highwater_tier::store::{LISTED_MAX, Listed, Pending, Store, StoreError};
use object_store::list::PaginatedListOptions;
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectStoreExt, PutMode, PutPayload};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

pub(crate) struct Cloud {
    objects: Arc<Objects>,
    runner: Runner,
}

struct Objects {
    client: Arc<dyn Client>,
    /// Empty, or with a slash at its end.
    prefix: String,
    context: Context,
}

impl fmt::Debug for Cloud {
    /// Leaves out the client, which has the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cloud").field("context", &self.objects.context).finish_non_exhaustive()
    }
}

impl Cloud {
    pub(crate) fn open(
        bucket: &Bucket,
        settings: &StoreSettings,
        environment: &Environment,
    ) -> Result<Self, StoreError> {
        let http = Http::new(Connector::new(settings.ca_file.as_deref())?);
        let (client, context) = Setup { bucket, settings, environment, http }.build()?;
        let objects = Objects { client, prefix: bucket.prefix.clone(), context };
        Ok(Self { objects: Arc::new(objects), runner: Runner::start()? })
    }
}

impl Store for Cloud {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> Pending<()> {
        let payload = parts.into_iter().filter(|part| !part.is_empty()).collect();
        self.runner.run(Box::pin(self.objects.clone().put(name.to_owned(), payload, PutMode::Overwrite)))
    }

    fn put_new(&self, name: &str, body: Bytes) -> Pending<()> {
        self.runner.run(Box::pin(self.objects.clone().put(name.to_owned(), body.into(), PutMode::Create)))
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> Pending<Bytes> {
        self.runner.run(Box::pin(self.objects.clone().get(name.to_owned(), range)))
    }

    fn delete(&self, name: &str) -> Pending<()> {
        self.runner.run(Box::pin(self.objects.clone().delete(name.to_owned())))
    }

    fn list(&self, prefix: &str, after: Option<&str>) -> Pending<Vec<Listed>> {
        self.runner.run(Box::pin(self.objects.clone().list(prefix.to_owned(), after.map(str::to_owned))))
    }
}

impl Objects {
    async fn put(
        self: Arc<Self>,
        name: String,
        payload: PutPayload,
        mode: PutMode,
    ) -> Result<(), StoreError> {
        match self.client.put_opts(&self.path(&name)?, payload, mode.into()).await {
            Ok(_) => Ok(()),
            Err(error) if self.answered(&error, Answer::is_name_taken) => Err(exists(&name)),
            Err(error) => Err(self.explain(&error)),
        }
    }

    async fn get(self: Arc<Self>, name: String, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let range = range.map(GetRange::Bounded);
        let found = match self
            .client
            .get_opts(&self.path(&name)?, GetOptions { range, ..GetOptions::default() })
            .await
        {
            Ok(found) => found,
            Err(error) if self.answered(&error, Answer::is_missing_object) => {
                return Err(StoreError::not_found(&name));
            }
            Err(error) if self.answered(&error, Answer::is_beyond_end) => return Ok(Bytes::new()),
            Err(error) => return Err(self.explain(&error)),
        };
        let bytes = found.range.end.saturating_sub(found.range.start);
        if bytes > READ_BYTES_MAX {
            return Err(too_large(&name, bytes));
        }
        // One buffer of the right size: the caller counts its memory by the length.
        let bytes = usize::try_from(bytes).expect("at most READ_BYTES_MAX");
        let mut body = Vec::with_capacity(bytes);
        let mut chunks = found.into_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| self.explain(&error))?;
            if chunk.len() > bytes - body.len() {
                return Err(unavailable(format!("the store sent more than the {bytes} bytes of {name}")));
            }
            body.extend_from_slice(&chunk);
        }
        if body.len() < bytes {
            return Err(unavailable(format!(
                "the store sent only {} of {bytes} bytes of {name}",
                body.len()
            )));
        }
        Ok(body.into())
    }

    async fn delete(self: Arc<Self>, name: String) -> Result<(), StoreError> {
        match self.client.delete(&self.path(&name)?).await {
            // Azure deletes in batches, and `object_store` reads the answer for each object itself.
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) if self.answered(&error, Answer::is_missing_object) => Ok(()),
            Err(error) => Err(self.explain(&error)),
        }
    }

    async fn list(self: Arc<Self>, prefix: String, after: Option<String>) -> Result<Vec<Listed>, StoreError> {
        let whole_prefix = format!("{}{prefix}", self.prefix);
        let mut options = PaginatedListOptions {
            offset: after.as_ref().map(|after| format!("{}{after}", self.prefix)),
            max_keys: Some(LISTED_MAX),
            ..PaginatedListOptions::default()
        };
        // A page may be empty without being the last, and some stores begin before the name that was asked for.
        loop {
            let listing = self.client.list_paginated(Some(&whole_prefix), options.clone()).await;
            let page = listing.map_err(|error| self.explain(&error))?;
            let mut found: Vec<Listed> = Vec::new();
            for object in &page.result.objects {
                let Some(name) = object.location.as_ref().strip_prefix(&self.prefix) else { continue };
                if name.starts_with(&prefix) && Some(name) > after.as_deref() {
                    found.push(Listed { name: name.to_owned(), bytes: object.size });
                }
            }
            if !found.is_empty() || page.page_token.is_none() {
                found.sort_by(|a, b| a.name.cmp(&b.name));
                found.truncate(LISTED_MAX);
                return Ok(found);
            }
            if page.page_token == options.page_token {
                return Err(unavailable("the store's listing repeats a page"));
            }
            options.page_token = page.page_token;
        }
    }

    fn path(&self, name: &str) -> Result<Path, StoreError> {
        Path::parse(format!("{}{name}", self.prefix))
            .map_err(|_| refused(format!("{name:?} is not the name of an object")))
    }

    fn answered(&self, error: &object_store::Error, is_so: fn(&Answer) -> bool) -> bool {
        Failure::behind(error).and_then(|failure| failure.answer(&self.context)).is_some_and(is_so)
    }

    fn explain(&self, error: &object_store::Error) -> StoreError {
        if let Some(failure) = Failure::behind(error) {
            return failure.explain(&self.context);
        }
        // The outer errors have the request's URL, which may hold a token.
        let cause = causes(error).last().map(ToString::to_string).unwrap_or_default();
        unavailable(format!("the request to {} failed: {}", self.context.server, self.context.quote(&cause)))
    }
}

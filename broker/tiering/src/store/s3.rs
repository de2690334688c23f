//! Amazon S3 and compatible servers, through the `object_store` crate.
#![allow(clippy::disallowed_methods, reason = "this runs on the transfer threads, which have no reactor")]

mod client;
mod container;
mod credentials;
mod errors;
mod signer;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::aws::AmazonS3;
use object_store::client::HttpClient;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, GetOptions, ObjectStore, ObjectStoreExt, PutMode, PutOptions, PutPayload,
};

use super::backend::{Attempt, Backend, Failure, Part, Selection, WriteMode};
use super::config::S3Config;
use super::{ErrorKind, Object, Page};
use signer::Signer;

pub use credentials::check_credentials_file;

pub(super) struct S3 {
    bucket: AmazonS3,
    /// Of new objects.
    attributes: Attributes,
}

impl S3 {
    pub(super) fn new(config: &S3Config) -> Attempt<Self> {
        let credentials = credentials::provider(config)?;
        let signer = Signer::new(client::for_bucket(config)?, credentials.clone(), config.region.clone());
        let mut builder = client::s3_builder(config, HttpClient::new(signer))
            // Without credentials, the builder would fall back to the instance metadata service.
            .with_credentials(credentials)
            .with_skip_signature(true)
            // Not every compatible server has DeleteObjects.
            .with_disable_bulk_delete(true);
        for (name, value) in
            [("server_side_encryption", &config.encryption), ("sse_kms_key_id", &config.kms_key_id)]
        {
            if let Some(value) = value {
                builder = builder.with_config(name.parse()?, value);
            }
        }
        let storage_class = config.storage_class.clone().map(|class| (Attribute::StorageClass, class));
        Ok(Self { bucket: builder.build()?, attributes: storage_class.into_iter().collect() })
    }
}

#[async_trait]
impl Backend for S3 {
    async fn put(&self, key: &str, content: Vec<Bytes>, mode: WriteMode) -> Attempt<()> {
        let mode = match mode {
            WriteMode::Replace => PutMode::Overwrite,
            WriteMode::Create => PutMode::Create,
        };
        let options = PutOptions { mode, attributes: self.attributes.clone(), ..PutOptions::default() };
        self.bucket.put_opts(&path(key)?, PutPayload::from_iter(content), options).await?;
        Ok(())
    }

    async fn get(&self, key: &str, selection: Selection) -> Attempt<Bytes> {
        let range = match &selection {
            Selection::Whole { .. } => None,
            Selection::Range(range) => Some(range.clone().into()),
        };
        let response =
            self.bucket.get_opts(&path(key)?, GetOptions { range, ..GetOptions::default() }).await?;
        let (range, mut buffer) = selection.prepare(response.meta.size)?;
        let expected = (range.end - range.start) as usize;
        let mut body = response.into_stream();
        while buffer.len() <= expected
            && let Some(bytes) = body.try_next().await?
        {
            buffer.extend_from_slice(&bytes);
        }
        if buffer.len() != expected {
            let reason = format!("received {} bytes instead of {expected}", buffer.len());
            return Err(Failure::transient(ErrorKind::Unavailable, reason));
        }
        Ok(buffer.into())
    }

    async fn delete(&self, key: &str) -> Attempt<()> {
        Ok(self.bucket.delete(&path(key)?).await?)
    }

    async fn list(&self, prefix: &str, page_token: Option<String>) -> Attempt<Page> {
        let options = PaginatedListOptions { page_token, ..PaginatedListOptions::default() };
        let page = self.bucket.list_paginated(Some(prefix).filter(|it| !it.is_empty()), options).await?;
        let objects = page.result.objects.into_iter().map(|object| Object {
            key: object.location.into(),
            bytes: object.size,
            modified_ms: object.last_modified.timestamp_millis(),
        });
        let next = page.page_token.filter(|token| !token.is_empty()).map(bounded).transpose()?;
        Ok(Page { objects: objects.collect(), next })
    }

    async fn start_upload(&self, key: &str) -> Attempt<String> {
        bounded(self.bucket.create_multipart_opts(&path(key)?, self.attributes.clone().into()).await?)
    }

    async fn put_part(&self, key: &str, id: &str, part: Part) -> Attempt<String> {
        let payload = PutPayload::from_iter(part.content);
        Ok(self.bucket.put_part(&path(key)?, &id.to_owned(), part.index, payload).await?.content_id)
    }

    async fn complete_upload(&self, key: &str, id: &str, tags: Vec<String>) -> Attempt<()> {
        let parts = tags.into_iter().map(|content_id| PartId { content_id }).collect();
        self.bucket.complete_multipart(&path(key)?, &id.to_owned(), parts).await?;
        Ok(())
    }

    async fn abort_upload(&self, key: &str, id: &str) -> Attempt<()> {
        Ok(self.bucket.abort_multipart(&path(key)?, &id.to_owned()).await?)
    }
}

/// Unlike `Path::from`, this does not escape characters, so keys are those that Kafka's plug-in uses.
fn path(key: &str) -> Attempt<Path> {
    Path::parse(key).map_err(|error| Failure::permanent(ErrorKind::Unsupported, error.to_string()))
}

/// Checks a token that will be part of a URL, whose length is limited.
fn bounded(token: String) -> Attempt<String> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(Failure::permanent(ErrorKind::Unavailable, "a token in the response is too long"));
    }
    Ok(token)
}

const TOKEN_BYTES_MAX: usize = 8 << 10;

#[cfg(test)]
mod tests;

//! Adds a checksum and a signature to each request, and turns error responses into failures.
//!
//! Some compatible servers ignore the `x-amz-checksum-*` headers that `object_store` can send, but verify
//! `Content-MD5`. That header must be signed, so signing happens here too. It also spares a second hash.

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::TryStreamExt;
use md5::{Digest, Md5};
use object_store::HeaderValue;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::path::Path;
use reqwest::Method;

use super::errors::{element, rejection, root_cause};
use crate::store::ErrorKind;
use crate::store::backend::{Attempt, Failure};

#[derive(Debug)]
pub(super) struct Signer {
    client: HttpClient,
    credentials: AwsCredentialProvider,
    region: String,
}

impl Signer {
    pub(super) fn new(client: HttpClient, credentials: AwsCredentialProvider, region: String) -> Self {
        Self { client, credentials, region }
    }

    async fn sign(&self, request: &mut HttpRequest) -> Attempt<()> {
        let credential = self.credentials.get_credential().await.map_err(|error| {
            Failure::transient(ErrorKind::AccessDenied, format!("no credentials: {}", root_cause(&error)))
        })?;
        // A header cannot hold these.
        if credential.token.iter().chain([&credential.key_id]).any(|text| text.contains(char::is_control)) {
            return Err(Failure::permanent(
                ErrorKind::AccessDenied,
                "the credentials have a control character",
            ));
        }
        let authorizer = AwsAuthorizer::new(&credential, "s3", &self.region)
            .with_sign_payload(!request.headers().contains_key(CONTENT_MD5));
        Ok(authorizer.try_authorize(request, None)?)
    }
}

#[async_trait]
impl HttpService for Signer {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() == Method::PUT {
            let digest = content_md5(request.body().clone()).await?;
            request.headers_mut().insert(CONTENT_MD5, digest);
        }
        self.sign(&mut request).await.map_err(http_error)?;
        let is_get = request.method() == Method::GET;
        let is_listing = is_get && request.uri().query().is_some();
        let response = self.client.execute(request).await?;
        if is_get && !is_listing && response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let document = read_document(body).await?;
        if !head.status.is_success() {
            return Err(http_error(rejection(head.status, &document)));
        }
        if is_listing && !is_usable_listing(&document) {
            let reason = "the response is not that of ListObjectsV2";
            return Err(http_error(Failure::permanent(ErrorKind::Unavailable, reason)));
        }
        let document = if is_listing { without_foreign_keys(&document) } else { document };
        Ok(HttpResponse::from_parts(head, document.into()))
    }
}

async fn content_md5(body: HttpRequestBody) -> Result<HeaderValue, HttpError> {
    // Only the type of response bodies can be read as a stream.
    let mut pieces = HttpResponseBody::new(body).bytes_stream();
    let mut digest = Md5::new();
    while let Some(piece) = pieces.try_next().await? {
        for slice in piece.chunks(HASH_SLICE_BYTES) {
            digest.update(slice);
            // Linux may let even a thread of low priority finish its time slice while a core waits.
            std::thread::yield_now();
        }
    }
    Ok(HeaderValue::try_from(BASE64_STANDARD.encode(digest.finalize())).expect("Base64 is ASCII"))
}

/// Reads a response that is not an object. `object_store` would allocate whatever length it announces.
pub(super) async fn read_document(body: HttpResponseBody) -> Result<String, HttpError> {
    let (mut pieces, mut document) = (body.bytes_stream(), Vec::new());
    while let Some(piece) = pieces.try_next().await? {
        if document.len() + piece.len() > DOCUMENT_BYTES_MAX {
            return Err(http_error(Failure::permanent(ErrorKind::Unavailable, "the response is too large")));
        }
        document.extend_from_slice(&piece);
    }
    Ok(String::from_utf8_lossy(&document).into_owned())
}

/// `object_store` would take a web page for an empty bucket, and the first page of a server without
/// continuation tokens for the whole listing.
fn is_usable_listing(document: &str) -> bool {
    document.contains("ListBucketResult")
        && (!document.contains("<IsTruncated>true<") || document.contains("<NextContinuationToken>"))
}

/// `object_store` rejects a whole listing for one key like `a//b`, which another program may have written.
fn without_foreign_keys(listing: &str) -> String {
    let pieces = listing.split_inclusive("</Contents>").map(|piece| match piece.split_once("<Contents>") {
        Some((before, entry)) if element(entry, "Key").is_some_and(is_foreign_key) => before,
        _ => piece,
    });
    pieces.collect()
}

/// A control character arrives as a character reference.
fn is_foreign_key(escaped: &str) -> bool {
    let code = |reference: &str| match reference.split_once(';')?.0 {
        hex if hex.starts_with('x') => u8::from_str_radix(&hex[1..], 16).ok(),
        decimal => decimal.parse().ok(),
    };
    Path::parse(escaped).is_err()
        || escaped.split("&#").skip(1).filter_map(code).any(|it| it.is_ascii_control())
}

/// Carries a failure through `object_store`, as the root cause of its error.
pub(super) fn http_error(failure: Failure) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, failure)
}

const CONTENT_MD5: &str = "content-md5";
const DOCUMENT_BYTES_MAX: usize = 16 << 20;
const HASH_SLICE_BYTES: usize = 128 << 10;

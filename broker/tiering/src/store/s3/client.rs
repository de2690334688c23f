//! HTTP clients that contact only the configured address: they use no proxy and follow no redirect.

use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientOptions, RetryConfig};
use reqwest::redirect::Policy;
use reqwest::{Certificate, ClientBuilder};

use super::errors::root_cause;
use crate::store::ErrorKind;
use crate::store::backend::{Attempt, Failure};
use crate::store::config::S3Config;

pub(super) fn for_bucket(config: &S3Config) -> Attempt<HttpClient> {
    let builder = ClientBuilder::new().tls_danger_accept_invalid_certs(!config.verifies_certificate);
    // Plain HTTP must work on a system without certificates.
    if config.ca_file.is_some() || config.bucket_url.starts_with("http:") {
        return build(builder.tls_certs_only(authorities(config)?));
    }
    build(builder)
}

pub(super) fn for_credentials(config: &S3Config) -> Attempt<HttpClient> {
    build(ClientBuilder::new().tls_certs_merge(authorities(config)?))
}

/// A builder whose requests go through `client`, once each: the service retries them.
pub(super) fn s3_builder(config: &S3Config, client: HttpClient) -> AmazonS3Builder {
    AmazonS3Builder::new()
        .with_bucket_name(&config.bucket)
        .with_region(&config.region)
        .with_endpoint(&config.bucket_url)
        // This only means that the endpoint includes the bucket.
        .with_virtual_hosted_style_request(true)
        .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
        .with_http_connector(Connector(client))
}

fn authorities(config: &S3Config) -> Attempt<Vec<Certificate>> {
    let Some(path) = &config.ca_file else { return Ok(Vec::new()) };
    let unusable = |why: String| {
        Failure::permanent(
            ErrorKind::Unavailable,
            format!("cannot use the CA file {}: {why}", path.display()),
        )
    };
    let pem = json::text::read(path).map_err(|error| unusable(error.to_string()))?;
    let certificates = Certificate::from_pem_bundle(pem.as_bytes());
    certificates.ok().filter(|it| !it.is_empty()).ok_or_else(|| unusable("it has no PEM certificate".into()))
}

fn build(builder: ClientBuilder) -> Attempt<HttpClient> {
    // This fails only if a provider is installed already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let builder = builder
        .user_agent(concat!("millstream/", env!("CARGO_PKG_VERSION")))
        .no_proxy()
        .redirect(Policy::none())
        // HTTP/2 would put all transfers on one connection.
        .http1_only()
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(IDLE_TIMEOUT);
    builder.build().map(HttpClient::new).map_err(|error| {
        Failure::permanent(ErrorKind::Unavailable, format!("cannot set up TLS: {}", root_cause(&error)))
    })
}

#[derive(Debug)]
struct Connector(HttpClient);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.0.clone())
    }
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Short, so that a request rarely meets a connection that the server is closing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

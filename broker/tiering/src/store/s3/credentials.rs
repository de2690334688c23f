//! The provider of the configured credentials.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use json::properties::{self, BAD_ESCAPE};
use object_store::aws::AmazonS3ConfigKey::{MetadataEndpoint, RoleArn, StsEndpoint, WebIdentityTokenFile};
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};
use object_store::{CredentialProvider, StaticCredentialProvider};

use super::client;
use super::container::ContainerCredentials;
use super::errors::rejection;
use super::signer::{http_error, read_document};
use crate::store::ErrorKind;
use crate::store::backend::{Attempt, Failure};
use crate::store::config::{AccessKey, CredentialSource, S3Config};

pub(super) fn provider(config: &S3Config) -> Attempt<AwsCredentialProvider> {
    let options = match config.credentials.clone() {
        CredentialSource::Static(AccessKey { id, secret, session_token }) => {
            let credential = AwsCredential { key_id: id, secret_key: secret, token: session_token };
            return Ok(Arc::new(StaticCredentialProvider::new(credential)));
        }
        CredentialSource::File(path) => return Ok(Arc::new(CredentialsFile(path))),
        CredentialSource::Container { url, token } => {
            let client = HttpClient::new(IdentityClient(client::for_credentials(config)?));
            return Ok(Arc::new(ContainerCredentials::new(client, url, token)));
        }
        CredentialSource::InstanceRole { endpoint } => vec![(MetadataEndpoint, endpoint)],
        CredentialSource::WebIdentity { token_file, role_arn, endpoint } => {
            vec![(WebIdentityTokenFile, Some(token_file)), (RoleArn, Some(role_arn)), (StsEndpoint, endpoint)]
        }
    };
    // `object_store` exposes its providers only through a store that uses them.
    let identity = IdentityClient(client::for_credentials(config)?);
    let mut builder = client::s3_builder(config, HttpClient::new(identity));
    for (name, value) in options {
        if let Some(value) = value {
            builder = builder.with_config(name, value);
        }
    }
    Ok(builder.build()?.credentials().clone())
}

/// Keeps error pages from `object_store`, which would quote them. One may repeat the request's URL, which has
/// the web identity token.
#[derive(Debug)]
struct IdentityClient(HttpClient);

#[async_trait]
impl HttpService for IdentityClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = self.0.execute(request).await?.into_parts();
        let document = read_document(body).await?;
        if !head.status.is_success() {
            return Err(http_error(rejection(head.status, &document)));
        }
        Ok(HttpResponse::from_parts(head, document.into()))
    }
}

/// A properties file that is read for every request, so that a rotation takes effect at once.
#[derive(Debug)]
struct CredentialsFile(PathBuf);

#[async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let path = self.0.clone();
        tokio::task::spawn_blocking(move || read(&path)).await?.map(Arc::new).map_err(|error| {
            let failure =
                Failure::transient(ErrorKind::AccessDenied, format!("{}: {error}", self.0.display()));
            object_store::Error::Generic { store: "S3", source: Box::new(failure) }
        })
    }
}

/// Fails as a request would if the file were its source of credentials.
pub fn check_credentials_file(path: &Path) -> io::Result<()> {
    read(path).map(drop)
}

fn read(path: &Path) -> io::Result<AwsCredential> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let entries = properties::read(&properties::decode(&bytes)?)
        .map_err(|positions| io::Error::other(format!("line {}: {BAD_ESCAPE}", positions[0].line)))?;
    let property = |name: &str| {
        let entry = entries.iter().rfind(|it| it.name.trim_start_matches("rsm.config.storage.") == name)?;
        Some(entry.text.trim().to_owned()).filter(|value| !value.is_empty())
    };
    let required = |name| property(name).ok_or_else(|| io::Error::other(format!("`{name}` is missing")));
    Ok(AwsCredential {
        key_id: required("aws.access.key.id")?,
        secret_key: required("aws.secret.access.key")?,
        token: property("aws.session.token"),
    })
}

const FILE_BYTES_MAX: u64 = 1 << 20;

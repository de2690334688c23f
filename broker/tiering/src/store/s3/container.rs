//! The credentials that ECS and EKS Pod Identity serve to a container. `object_store` has providers for both,
//! but none for a token in the environment, or for a full URL without a token.
//!
//! Credentials last for hours, so they stay in use while the agent is down. The store decides when they have
//! expired.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use object_store::client::{HttpClient, HttpRequest, HttpRequestBody};
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use super::errors::root_cause;
use crate::store::config::ContainerToken;

/// The agent renews the credentials much longer before they expire.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// How long the one request that renews the credentials waits for the agent.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

type FetchError = Box<dyn Error + Send + Sync>;

#[derive(Debug)]
pub(super) struct ContainerCredentials {
    client: HttpClient,
    url: String,
    token: Option<ContainerToken>,
    /// With the time at which the agent was last contacted.
    cached: Mutex<Option<(Instant, Arc<AwsCredential>)>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    access_key_id: String,
    secret_access_key: String,
    token: Option<String>,
}

impl ContainerCredentials {
    pub(super) fn new(client: HttpClient, url: String, token: Option<ContainerToken>) -> Self {
        Self { client, url, token, cached: Mutex::default() }
    }

    pub(super) async fn get(&self, now: Instant) -> Result<Arc<AwsCredential>, FetchError> {
        let mut cached = self.cached.lock().await;
        let Some((contacted, known)) = cached.clone() else {
            return Ok(cached.insert((now, Arc::new(self.fetch().await?))).1.clone());
        };
        if now.duration_since(contacted) < REFRESH_INTERVAL {
            return Ok(known);
        }
        // Order: before the request, so that no other waits for an agent that hangs.
        *cached = Some((now, known.clone()));
        drop(cached);
        match timeout(REFRESH_TIMEOUT, self.fetch()).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(renewed) => Ok(self.cached.lock().await.insert((now, Arc::new(renewed))).1.clone()),
            Err(error) => {
                let error = root_cause(&*error).to_string();
                tracing::warn!(error, "cannot renew the container's credentials; using the previous ones");
                Ok(known)
            }
        }
    }

    async fn fetch(&self) -> Result<AwsCredential, FetchError> {
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = self.url.parse()?;
        if let Some(token) = self.token.clone() {
            let token = match token {
                ContainerToken::Text(text) => text,
                // The file is replaced whenever the token is rotated.
                ContainerToken::File(path) => spawn_blocking(move || json::text::read(path))
                    .await?
                    .map_err(|error| format!("cannot read the container's token file: {error}"))?,
            };
            request.headers_mut().insert("authorization", token.trim().parse()?);
        }
        let body = self.client.execute(request).await?.into_body().bytes().await?;
        // The parser's message could quote a secret.
        let document: Document =
            serde_json::from_slice(&body).map_err(|_| "the agent's response has no access key")?;
        let Document { access_key_id, secret_access_key, token } = document;
        Ok(AwsCredential { key_id: access_key_id, secret_key: secret_access_key, token })
    }
}

#[async_trait]
impl CredentialProvider for ContainerCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.get(Instant::now()).await.map_err(|source| object_store::Error::Generic { store: "S3", source })
    }
}

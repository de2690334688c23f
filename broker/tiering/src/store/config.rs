//! Which object store to use, from the `rsm.config.*` settings of Aiven's plug-in for Kafka.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use reqwest::Url;

use super::key;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    pub location: Location,
    /// Precedes every key, with no separator added.
    pub key_prefix: String,
    /// The size of the parts of an [`Upload`](super::Upload).
    pub part_bytes: usize,
    /// For an operation with all its retries.
    pub timeout: Duration,
    pub attempt_timeout: Duration,
    /// How often a transient failure is retried.
    pub retries: u32,
    pub disk_cache: Option<DiskCacheConfig>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskCacheConfig {
    pub path: PathBuf,
    pub bytes: u64,
    /// How long a chunk stays after its last use.
    pub retention: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// Only the default root is created. A configured one that is missing may not be mounted yet.
    Directory {
        root: PathBuf,
        is_default: bool,
    },
    S3(Box<S3Config>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Config {
    pub bucket: String,
    pub region: String,
    /// Has the bucket in its host or path, and no trailing slash.
    pub bucket_url: String,
    pub credentials: CredentialSource,
    /// PEM certificates to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
    pub verifies_certificate: bool,
    pub storage_class: Option<String>,
    /// The server-side encryption of new objects, and its key in KMS.
    pub encryption: Option<String>,
    pub kms_key_id: Option<String>,
}

/// The only source of credentials. There is no fallback to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CredentialSource {
    Static(AccessKey),
    File(PathBuf),
    InstanceRole { endpoint: Option<String> },
    WebIdentity { token_file: String, role_arn: String, endpoint: Option<String> },
    Container { url: String, token: Option<ContainerToken> },
}

/// What a request for a container's credentials is authorized with.
#[derive(Clone, PartialEq, Eq)]
pub enum ContainerToken {
    File(PathBuf),
    Text(String),
}

#[derive(Clone, PartialEq, Eq)]
pub struct AccessKey {
    pub id: String,
    pub secret: String,
    pub session_token: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`rsm.config.{name}` {reason}")]
pub struct ConfigError {
    pub name: &'static str,
    pub reason: String,
}

impl StoreConfig {
    /// `values` has the settings that were given, without `rsm.config.`. Unknown ones are ignored.
    pub fn parse(values: &BTreeMap<String, String>, default_root: &Path) -> Result<Self, ConfigError> {
        Settings { values, environment: &|name| std::env::var(name).ok() }.parse(default_root)
    }

    /// Like [`Self::parse`], to check the settings of a machine whose environment is unknown.
    pub fn parse_offline(
        values: &BTreeMap<String, String>,
        default_root: &Path,
    ) -> Result<Self, ConfigError> {
        let environment = &|name: &str| (!name.contains("ENDPOINT")).then(|| "/unknown".to_owned());
        Settings { values, environment }.parse(default_root)
    }

    /// Whether the store can hold a topic's objects. A directory's name has the topic's name and id.
    pub fn accepts_topic(&self, name: &str) -> bool {
        let prefix = self.key_prefix.rsplit('/').next().unwrap_or_default();
        matches!(self.location, Location::S3(_)) || prefix.len() + name.len() <= DIRECTORY_TOPIC_BYTES_MAX
    }
}

impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory { root, .. } => root.display().fmt(formatter),
            Self::S3(s3) => s3.bucket_url.fmt(formatter),
        }
    }
}

impl fmt::Debug for AccessKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("AccessKey").finish_non_exhaustive()
    }
}

impl fmt::Debug for ContainerToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ContainerToken").finish_non_exhaustive()
    }
}

struct Settings<'a> {
    values: &'a BTreeMap<String, String>,
    /// Consulted only for the credentials provider that a setting names.
    environment: &'a dyn Fn(&str) -> Option<String>,
}

impl Settings<'_> {
    fn parse(&self, default_root: &Path) -> Result<StoreConfig, ConfigError> {
        for name in ["compression.enabled", "encryption.enabled"] {
            if self.boolean(name)? == Some(true) {
                return Err(invalid(name, "is not supported: segments are stored as they are"));
            }
        }
        if self.get("segment.format").is_some_and(|format| !format.eq_ignore_ascii_case("kafka")) {
            return Err(invalid("segment.format", "must be `kafka`"));
        }
        let key_prefix = self.get(KEY_PREFIX).unwrap_or_default().to_owned();
        key::validate_prefix(&key_prefix).map_err(|why| invalid(KEY_PREFIX, format!("is invalid: {why}")))?;
        let timeout = |name| Ok(self.number(name, 1..=i64::MAX as u64)?.map(Duration::from_millis));
        let attempt_timeout = timeout("storage.s3.api.call.attempt.timeout")?.unwrap_or(ATTEMPT_TIMEOUT);
        let part_bytes = self.number("storage.s3.multipart.upload.part.size", 5 << 20..=i32::MAX as u64)?;
        Ok(StoreConfig {
            location: self.location(default_root)?,
            key_prefix,
            part_bytes: part_bytes.map_or(PART_BYTES, |bytes| bytes as usize),
            timeout: timeout("storage.s3.api.call.timeout")?.unwrap_or(attempt_timeout * 2),
            attempt_timeout,
            retries: RETRIES,
            disk_cache: None,
        })
    }

    fn location(&self, default_root: &Path) -> Result<Location, ConfigError> {
        let is_for_s3 = |name: &&String| name.starts_with("storage.s3.") || name.starts_with("storage.aws.");
        let has_s3_settings = self.values.keys().filter(is_for_s3).any(|name| self.get(name).is_some());
        let root = self.get("storage.root");
        match self.get(BACKEND) {
            None if has_s3_settings && root.is_some() => {
                Err(invalid(BACKEND, "is required when both a directory and S3 are configured"))
            }
            class if class.map_or(has_s3_settings, |class| class == S3_CLASS) => {
                Ok(Location::S3(Box::new(self.s3()?)))
            }
            None | Some(DIRECTORY_CLASS) => Ok(Location::Directory {
                root: root.map_or(default_root, Path::new).to_owned(),
                is_default: root.is_none(),
            }),
            Some(other) => Err(invalid(
                BACKEND,
                format!("is {other:?}, which is not supported: use {S3_CLASS} or {DIRECTORY_CLASS}"),
            )),
        }
    }

    fn s3(&self) -> Result<S3Config, ConfigError> {
        let bucket = self.identifier(BUCKET)?.ok_or_else(|| invalid(BUCKET, "is required for S3"))?;
        // Servers without regions expect this one in signatures.
        let region = self.identifier(REGION)?.or(self.get(ENDPOINT).and(Some("us-east-1")));
        let region = region.ok_or_else(|| invalid(REGION, "is required for Amazon S3"))?;
        let storage_class = self.identifier(STORAGE_CLASS)?;
        if matches!(storage_class, Some("GLACIER" | "DEEP_ARCHIVE")) {
            return Err(invalid(STORAGE_CLASS, "is an archive class, from which consumers could not read"));
        }
        let (encryption, kms_key_id) = self.encryption()?;
        Ok(S3Config {
            encryption,
            kms_key_id,
            bucket: bucket.to_owned(),
            region: region.to_owned(),
            bucket_url: self.bucket_url(bucket, region)?,
            credentials: self.credentials()?,
            ca_file: self.get("storage.s3.ca.file").map(PathBuf::from),
            verifies_certificate: self.boolean("storage.aws.certificate.check.enabled")?.unwrap_or(true),
            storage_class: storage_class.map(str::to_owned),
        })
    }

    /// A key alone selects KMS.
    fn encryption(&self) -> Result<(Option<String>, Option<String>), ConfigError> {
        let key_id = self.get(KMS_KEY_ID);
        match self.get(ENCRYPTION).or(key_id.and(Some("aws:kms"))) {
            _ if key_id.is_some_and(|id| !consists_of(id, ":/_-")) => {
                Err(invalid(KMS_KEY_ID, "must be the id, the alias or the ARN of a key"))
            }
            Some("AES256") if key_id.is_some() => Err(invalid(KMS_KEY_ID, "has no effect with AES256")),
            kind @ (None | Some("AES256" | "aws:kms" | "aws:kms:dsse")) => {
                Ok((kind.map(str::to_owned), key_id.map(str::to_owned)))
            }
            Some(_) => Err(invalid(ENCRYPTION, "must be AES256, aws:kms or aws:kms:dsse")),
        }
    }

    fn bucket_url(&self, bucket: &str, region: &str) -> Result<String, ConfigError> {
        let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
        let amazon = format!("https://s3.{region}.amazonaws.com{suffix}");
        let url = parse_url(self.get(ENDPOINT).unwrap_or(&amazon));
        let url = url.ok_or_else(|| invalid(ENDPOINT, URL_RULE))?;
        // Amazon's certificate does not cover a bucket name with dots.
        let is_label = bucket.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        if self.boolean(PATH_STYLE)?.unwrap_or(self.get(ENDPOINT).is_some() || !is_label) {
            return Ok(format!("{url}/{bucket}"));
        }
        parse_url(&url.replacen("://", &format!("://{bucket}."), 1))
            .ok_or_else(|| invalid(PATH_STYLE, "must be true for this endpoint"))
    }

    fn credentials(&self) -> Result<CredentialSource, ConfigError> {
        let key = match (self.get(KEY_ID), self.get(SECRET)) {
            (Some(id), Some(secret)) => Some(AccessKey {
                id: id.to_owned(),
                secret: secret.to_owned(),
                session_token: self.get(SESSION_TOKEN).map(str::to_owned),
            }),
            (None, None) => None,
            _ => return Err(invalid(KEY_ID, format!("and `rsm.config.{SECRET}` must be set together"))),
        };
        match (key, self.get(CREDENTIALS_FILE), self.get(PROVIDER)) {
            (Some(key), None, None) => Ok(CredentialSource::Static(key)),
            (None, Some(file), None) => Ok(CredentialSource::File(file.into())),
            (None, None, Some(class)) => self.provider(class),
            _ => Err(invalid(
                KEY_ID,
                format!(
                    "or `rsm.config.{CREDENTIALS_FILE}` or `rsm.config.{PROVIDER}` must be set, and only one \
                     of them: there are no default credentials"
                ),
            )),
        }
    }

    /// Each provider reads the same environment variables as its namesake in Amazon's SDK.
    fn provider(&self, class: &str) -> Result<CredentialSource, ConfigError> {
        let optional = |name: &str| {
            (self.environment)(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
        };
        let required = |name: &str| {
            optional(name).ok_or_else(|| invalid(PROVIDER, format!("needs the environment variable {name}")))
        };
        let endpoint = |name: &str| {
            let error = || invalid(PROVIDER, format!("uses {name}, which {URL_RULE}"));
            optional(name).map(|url| parse_url(&url).ok_or_else(error)).transpose()
        };
        match class.strip_prefix("software.amazon.awssdk.auth.credentials.").unwrap_or(class) {
            ENVIRONMENT_CLASS => Ok(CredentialSource::Static(AccessKey {
                id: required("AWS_ACCESS_KEY_ID")?,
                secret: required("AWS_SECRET_ACCESS_KEY")?,
                session_token: optional("AWS_SESSION_TOKEN"),
            })),
            INSTANCE_ROLE_CLASS => Ok(CredentialSource::InstanceRole {
                endpoint: endpoint("AWS_EC2_METADATA_SERVICE_ENDPOINT")?,
            }),
            WEB_IDENTITY_CLASS => Ok(CredentialSource::WebIdentity {
                token_file: required("AWS_WEB_IDENTITY_TOKEN_FILE")?,
                role_arn: required("AWS_ROLE_ARN")?,
                endpoint: endpoint("AWS_ENDPOINT_URL_STS")?,
            }),
            CONTAINER_CLASS => Ok(CredentialSource::Container {
                url: container_url(optional(CONTAINER_PATH), optional(CONTAINER_URL))?,
                token: optional("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
                    .map(|path| ContainerToken::File(path.into()))
                    .or_else(|| optional("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(ContainerToken::Text)),
            }),
            _ => Err(invalid(
                PROVIDER,
                format!(
                    "is {class:?}, which is not supported: use {ENVIRONMENT_CLASS}, {INSTANCE_ROLE_CLASS}, \
                     {CONTAINER_CLASS} or {WEB_IDENTITY_CLASS}"
                ),
            )),
        }
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    fn boolean(&self, name: &'static str) -> Result<Option<bool>, ConfigError> {
        let parsed = self.get(name).map(|value| value.to_ascii_lowercase().parse());
        parsed.transpose().map_err(|_| invalid(name, "must be true or false"))
    }

    fn number(&self, name: &'static str, valid: RangeInclusive<u64>) -> Result<Option<u64>, ConfigError> {
        let error = || invalid(name, format!("must be a number from {} to {}", valid.start(), valid.end()));
        let parse = |value: &str| value.parse().ok().filter(|it| valid.contains(it)).ok_or_else(error);
        self.get(name).map(parse).transpose()
    }

    /// A value that becomes part of a URL or a header.
    fn identifier(&self, name: &'static str) -> Result<Option<&str>, ConfigError> {
        let is_valid =
            |value: &str| value.len() <= 255 && !value.starts_with('.') && consists_of(value, ".-_");
        match self.get(name) {
            Some(value) if !is_valid(value) => {
                Err(invalid(name, "must be a name of at most 255 letters, digits, `.`, `-` and `_`"))
            }
            value => Ok(value),
        }
    }
}

/// As in Amazon's SDK, plain HTTP is only for loopback and for the agents of ECS and EKS.
fn container_url(path: Option<String>, url: Option<String>) -> Result<String, ConfigError> {
    let url = path.map(|path| format!("http://{}{path}", CONTAINER_AGENTS[0])).or(url);
    let is_local = |host: &str| {
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host == "localhost" || CONTAINER_AGENTS.contains(&host) || ip.is_ok_and(|it| it.is_loopback())
    };
    let is_trusted =
        |url: &Url| url.scheme() == "https" || url.scheme() == "http" && url.host_str().is_some_and(is_local);
    let error =
        || format!("needs {CONTAINER_PATH}, or {CONTAINER_URL} with https:// or the local agent's address");
    url.and_then(|it| Url::parse(&it).ok())
        .filter(is_trusted)
        .map(String::from)
        .ok_or_else(|| invalid(PROVIDER, error()))
}

/// Normalizes an endpoint, and removes its trailing slash.
fn parse_url(text: &str) -> Option<String> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
    let url = url.as_str().trim_end_matches('/');
    (url.len() <= URL_BYTES_MAX && consists_of(url, ".-_~:/[]")).then(|| url.to_owned())
}

fn consists_of(text: &str, punctuation: &str) -> bool {
    text.chars().all(|character| character.is_ascii_alphanumeric() || punctuation.contains(character))
}

fn invalid(name: &'static str, reason: impl Into<String>) -> ConfigError {
    ConfigError { name, reason: reason.into() }
}

pub(crate) const DIRECTORY_CLASS: &str = "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage";
pub(crate) const S3_CLASS: &str = "io.aiven.kafka.tieredstorage.storage.s3.S3Storage";
const CONTAINER_CLASS: &str = "ContainerCredentialsProvider";
const ENVIRONMENT_CLASS: &str = "EnvironmentVariableCredentialsProvider";
const INSTANCE_ROLE_CLASS: &str = "InstanceProfileCredentialsProvider";
const WEB_IDENTITY_CLASS: &str = "WebIdentityTokenFileCredentialsProvider";

const BACKEND: &str = "storage.backend.class";
const BUCKET: &str = "storage.s3.bucket.name";
const CREDENTIALS_FILE: &str = "storage.aws.credentials.file";
const ENCRYPTION: &str = "storage.s3.sse.algorithm";
const ENDPOINT: &str = "storage.s3.endpoint.url";
const KEY_ID: &str = "storage.aws.access.key.id";
const KEY_PREFIX: &str = "key.prefix";
const KMS_KEY_ID: &str = "storage.s3.sse.kms.key.id";
const PATH_STYLE: &str = "storage.s3.path.style.access.enabled";
const PROVIDER: &str = "storage.aws.credentials.provider.class";
const REGION: &str = "storage.s3.region";
const SECRET: &str = "storage.aws.secret.access.key";
const SESSION_TOKEN: &str = "storage.aws.session.token";
const STORAGE_CLASS: &str = "storage.s3.storage.class";

const CONTAINER_AGENTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];
const CONTAINER_PATH: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const CONTAINER_URL: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// A file name has at most 255 bytes, of which the id and its dash take 23.
const DIRECTORY_TOPIC_BYTES_MAX: usize = 232;
const PART_BYTES: usize = 8 << 20;
/// About a second. A broker reports a longer outage, and tries again later.
const RETRIES: u32 = 3;
const URL_BYTES_MAX: usize = 2048;
const URL_RULE: &str = "must be an http:// or https:// URL without a user or a query";

#[cfg(test)]
pub(super) mod tests;

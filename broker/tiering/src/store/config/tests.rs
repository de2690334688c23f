use super::*;

/// Parses `name=value` words, in which `storage.` may be left out. Those in capitals are the environment.
pub(in crate::store) fn parse(words: &str) -> Result<StoreConfig, ConfigError> {
    let pairs = words.split_whitespace().map(|word| word.split_once('=').unwrap());
    let spellings =
        |(name, value): (&str, &str)| ["", "storage."].map(|it| (format!("{it}{name}"), value.into()));
    let values: BTreeMap<String, String> = pairs.flat_map(spellings).collect();
    Settings { values: &values, environment: &|name| values.get(name).cloned() }.parse(Path::new("default"))
}

const BUCKET_AND_REGION: &str = "s3.bucket.name=b s3.region=eu-west-1";
pub(in crate::store) const KEYS: &str = "aws.access.key.id=ID aws.secret.access.key=hunter2";

#[test]
fn the_default_is_a_directory() {
    let directory = |root: &str, is_default| Location::Directory { root: root.into(), is_default };
    assert_eq!(parse("").unwrap().location, directory("default", true));
    assert_eq!(parse("root=/mnt s3.region=").unwrap().location, directory("/mnt", false));
}

#[test]
fn the_bucket_is_in_the_host_or_the_path() {
    for (words, url) in [
        ("", "https://b.s3.eu-west-1.amazonaws.com"),
        ("s3.bucket.name=a.b", "https://s3.eu-west-1.amazonaws.com/a.b"),
        (
            "s3.region=cn-north-1 s3.path.style.access.enabled=TRUE",
            "https://s3.cn-north-1.amazonaws.com.cn/b",
        ),
        ("s3.region= s3.endpoint.url=http://[::1]:9000/", "http://[::1]:9000/b"),
        ("s3.endpoint.url=https://S3.test:443 s3.path.style.access.enabled=false", "https://b.s3.test"),
    ] {
        let config = parse(&format!("{BUCKET_AND_REGION} {KEYS} {words}")).unwrap();
        assert_eq!(config.location.to_string(), url);
        assert!(!format!("{config:?}").contains("hunter2"));
    }
}

#[test]
fn an_invalid_or_unsupported_setting_is_named() {
    for words in [
        "compression.enabled=true",
        "encryption.enabled=True",
        "encryption.enabled=yes",
        "segment.format=iceberg",
        "backend.class=io.aiven.kafka.tieredstorage.storage.gcs.GcsStorage",
        "backend.class= root=/mnt",
        "key.prefix=../",
        "key.prefix=/a",
        "s3.bucket.name=",
        "s3.bucket.name=s3://b",
        "s3.region=",
        "s3.endpoint.url=s3.test:9000",
        "s3.endpoint.url=https://user:hunter2@s3.test",
        "s3.path.style.access.enabled=false s3.endpoint.url=http://127.0.0.1",
        "s3.multipart.upload.part.size=1024",
        "s3.api.call.timeout=0",
        "s3.storage.class=GLACIER",
        "s3.sse.algorithm=kms",
        "s3.sse.kms.key.id=k s3.sse.algorithm=AES256",
        "aws.secret.access.key=",
        "aws.credentials.file=/keys",
    ] {
        let error = parse(&format!("{BUCKET_AND_REGION} {KEYS} {words}")).expect_err(words).to_string();
        assert!(error.contains(words.split('=').next().unwrap()) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn credentials_are_never_found_implicitly() {
    let with = |class| {
        parse(&format!("{BUCKET_AND_REGION} AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b {PROVIDER}={class}"))
    };
    assert!(with("").unwrap_err().reason.contains("no default credentials"));
    assert!(with("DefaultCredentialsProvider").unwrap_err().reason.contains("not supported"));
    assert!(with(WEB_IDENTITY_CLASS).unwrap_err().reason.contains("AWS_WEB_IDENTITY_TOKEN_FILE"));
    assert_eq!(with(ENVIRONMENT_CLASS), parse(&format!("{BUCKET_AND_REGION} {KEY_ID}=a {SECRET}=b")));
}

#[test]
fn a_containers_token_is_sent_in_the_clear_only_to_a_local_agent() {
    let url =
        |path: Option<&str>, url: &str| container_url(path.map(str::to_owned), Some(url.to_owned())).ok();
    assert_eq!(url(Some("/v2/id"), "").unwrap(), "http://169.254.170.2/v2/id");
    for valid in
        ["http://169.254.170.23/v1", "http://[fd00:ec2::23]/v1", "http://[::1]:80/", "https://a.test/"]
    {
        assert!(url(None, valid).is_some(), "{valid}");
    }
    assert_eq!([url(None, "http://a.test/"), url(Some("@a.test/"), ""), url(None, "")], [None, None, None]);
}

#[test]
fn an_offline_check_needs_no_environment() {
    for class in [CONTAINER_CLASS, ENVIRONMENT_CLASS, WEB_IDENTITY_CLASS] {
        let values = [(BUCKET, "b"), (ENDPOINT, "http://127.0.0.1:1"), (PROVIDER, class)];
        let values = values.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        assert_eq!(StoreConfig::parse_offline(&values, Path::new("")).err(), None);
    }
}

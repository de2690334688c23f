//! The S3 store against scripted servers on loopback. Operations start when called, so a test makes the call,
//! plays the server, and then takes the result.

mod outages;

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::rc::Rc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use test_support::test_dir::TestDir;

use crate::backup::{Revision, Subject};
use crate::store::config::tests::{KEYS, parse};
use crate::store::config::{DiskCacheConfig, StoreConfig};
use crate::store::service::{StoreService, block_on};
use crate::store::{ErrorKind, Object, Store};

struct Mock(TcpListener);

impl Mock {
    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        Self(listener)
    }

    fn url(&self) -> String {
        format!("http://{}", self.0.local_addr().unwrap())
    }

    fn receive(&self) -> (String, TcpStream) {
        poll(&mut [PollFd::new(&self.0, PollFlags::IN)], Some(&Timespec { tv_sec: 60, tv_nsec: 0 })).unwrap();
        let (mut reader, mut request) = (BufReader::new(self.0.accept().unwrap().0), String::new());
        while reader.read_line(&mut request).unwrap() > 2 {}
        let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        reader.by_ref().take(length.unwrap_or(0)).read_to_string(&mut request).unwrap();
        (request, reader.into_inner())
    }

    /// Responds to the next request, which must contain all of `expected`. `head` is a status and headers.
    #[track_caller]
    fn serve(&self, expected: &[&str], head: &str, body: &str) {
        let (request, mut stream) = self.receive();
        assert!(expected.iter().all(|text| request.contains(text)), "{expected:?} in {request}");
        let length = format!("content-length: {}\r\n", body.len());
        let length = if head.contains("content-length") { "" } else { &length };
        let response = format!("HTTP/1.1 {head}\r\n{length}connection: close\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).unwrap();
    }

    fn is_idle(&self) -> bool {
        self.0.accept().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }
}

/// A store, its server, and the server that stands for the instance metadata service and for STS.
fn open(settings: &str) -> (Rc<dyn Store>, Mock, Mock) {
    let (s3, identity) = (Mock::new(), Mock::new());
    let config = parse(&format!(
        "s3.bucket.name=b key.prefix=p/ s3.endpoint.url={} {settings} \
         AWS_EC2_METADATA_SERVICE_ENDPOINT={1} AWS_ENDPOINT_URL_STS={1} \
         AWS_CONTAINER_CREDENTIALS_FULL_URI={1}/v1/credentials",
        s3.url(),
        identity.url(),
    ));
    (StoreService::start(&config.unwrap(), None).unwrap().store(), s3, identity)
}

fn error(code: &str) -> String {
    format!("<Error><Code>{code}</Code><Message>no\n\x1b[2J</Message><Token-0>hunter2</Token-0></Error>")
}

const OK: &str = "200 OK\r\netag: tag";
const STARTED: &str = "<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>";
/// Of `abc`, from RFC 1321.
const MD5: &str = "content-md5: kAFQmDzST7DWlj99KOF/cg==";

#[test]
fn a_write_has_a_signed_checksum_and_is_retried() {
    let (store, s3, _identity) = open(&format!("{KEYS} s3.storage.class=STANDARD_IA"));
    let put = store.put("k", vec!["a".into(), "bc".into()]);
    for (head, code) in [("503", "SlowDown"), ("400", "BadDigest"), (OK, "")] {
        s3.serve(&["PUT /b/p/k ", MD5, "content-md5;", "STANDARD_IA", "\r\n\r\nabc"], head, &error(code));
    }
    block_on(put).unwrap();

    let create = store.create("k", "abc".into());
    s3.serve(&["if-none-match: *"], "409", &error("ConditionalRequestConflict"));
    s3.serve(&["if-none-match: *"], "412", "");
    assert_eq!(block_on(create).unwrap_err().kind, ErrorKind::AlreadyExists);
}

#[test]
fn a_server_without_conditional_writes_can_create_objects() {
    let (store, s3, _identity) = open(KEYS);
    let create = store.create("k", "abc".into());
    s3.serve(&["if-none-match: *"], "400", &error("NotImplemented"));
    s3.serve(&["GET /b/p/k "], "404", &error("NoSuchKey"));
    s3.serve(&["PUT /b/p/k "], OK, "");
    block_on(create).unwrap();

    let create = store.create("k", "def".into());
    s3.serve(&[], "501", "");
    s3.serve(&["GET /b/p/k "], "206\r\ncontent-range: bytes 0-0/3", "a");
    assert_eq!(block_on(create).unwrap_err().kind, ErrorKind::AlreadyExists);
}

#[test]
fn rejections_are_classified_and_lead_to_no_other_server() {
    let (store, s3, identity) = open(KEYS);
    assert!(s3.is_idle());
    for (head, code, attempts, kind) in [
        ("403", "SignatureDoesNotMatch", 1, ErrorKind::AccessDenied),
        ("400", "InvalidToken", 1, ErrorKind::AccessDenied),
        ("400", "ExpiredToken", 4, ErrorKind::AccessDenied),
        ("404", "NoSuchKey", 1, ErrorKind::NotFound),
        ("404", "NoSuchBucket", 1, ErrorKind::Unavailable),
        ("416", "InvalidRange", 1, ErrorKind::Corrupt),
        ("503", "SlowDown", 4, ErrorKind::Unavailable),
        (&format!("307\r\nlocation: {}", identity.url()), "TemporaryRedirect", 1, ErrorKind::Unavailable),
    ] {
        let get = store.get_range("k", 0..9, None);
        (0..attempts).for_each(|_| s3.serve(&["GET /b/p/k ", "Credential=ID/"], head, &error(code)));
        let error = block_on(get).unwrap_err();
        assert_eq!(error.kind, kind, "{error}");
        assert!(error.message.starts_with("cannot read \"k\"") && error.message.contains(code), "{error}");
        assert!(!error.message.contains("hunter2") && !error.message.contains(char::is_control), "{error}");
        assert!(s3.is_idle() && identity.is_idle());
    }
    for (code, is_deleted) in [("NoSuchKey", true), ("NoSuchBucket", false)] {
        let delete = store.delete("k");
        s3.serve(&["DELETE /b/p/k "], "404", &error(code));
        assert_eq!(block_on(delete).is_ok(), is_deleted);
    }
}

#[test]
fn a_truncated_response_is_retried_and_a_truncated_object_is_corrupt() {
    let (store, s3, _identity) = open(KEYS);
    let (get, head) = (store.get_range("k", 2..6, None), "206\r\ncontent-range: bytes 2-5/9");
    s3.serve(&["range: bytes=2-5"], &format!("{head}\r\ncontent-length: 4"), "cd");
    s3.serve(&[], head, "cde");
    s3.serve(&[], head, "cdef");
    assert_eq!(block_on(get).unwrap(), "cdef");

    let get = store.get_range("k", 2..6, None);
    s3.serve(&[], "206\r\ncontent-range: bytes 2-3/4", "cd");
    assert_eq!(block_on(get).unwrap_err().kind, ErrorKind::Corrupt);
    let get = store.get("k", 100);
    s3.serve(&[], "200\r\ncontent-length: 999999999999999", "");
    assert_eq!(block_on(get).unwrap_err().kind, ErrorKind::Corrupt);
}

#[test]
fn the_number_of_retries_is_configurable() {
    let s3 = Mock::new();
    let config = parse(&format!("s3.bucket.name=b s3.endpoint.url={} {KEYS}", s3.url())).unwrap();
    let store = StoreService::start(&StoreConfig { retries: 4, ..config }, None).unwrap().store();
    let read = store.get("k", 9);
    (0..5).for_each(|_| s3.serve(&["GET /b/k"], "503 Slow Down", &error("SlowDown")));
    assert!(block_on(read).unwrap_err().message.contains("SlowDown") && s3.is_idle());
}

#[test]
fn a_silent_server_times_out() {
    for setting in ["s3.api.call.timeout=50", "s3.api.call.attempt.timeout=50 s3.api.call.timeout=60000"] {
        let (store, _s3, _identity) = open(&format!("{KEYS} {setting}"));
        assert_eq!(
            block_on(store.get("k", 9)).unwrap_err().message,
            "cannot read \"k\": timed out after 50ms"
        );
    }
}

#[test]
fn a_listing_is_paged_and_relative_to_the_prefix() {
    let (store, s3, _identity) = open(KEYS);
    let body = "<ListBucketResult><Contents><Key>p/t//foreign</Key><Size>1</Size>\
                <LastModified>1970-01-01T00:00:01Z</LastModified></Contents>\
                <Contents><Key>p/t/Icon&#xD;</Key><Size>1</Size>\
                <LastModified>1970-01-01T00:00:01Z</LastModified></Contents>\
                <Contents><Key>p/t/k</Key><Size>3</Size>\
                <LastModified>1970-01-01T00:00:02Z</LastModified></Contents>\
                <NextContinuationToken>n</NextContinuationToken></ListBucketResult>";
    let list = store.list("t/", None);
    s3.serve(&["prefix=p%2Ft%2F"], OK, body);
    let page = block_on(list).unwrap();
    assert_eq!(page.objects, [Object { key: "t/k".into(), bytes: 3, modified_ms: 2000 }]);
    for (body, reason) in [
        (body, "repeats a page"),
        ("<html></html>", "ListObjectsV2"),
        ("<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>", "ListObjectsV2"),
    ] {
        let list = store.list("t/", page.next.clone());
        s3.serve(&["continuation-token=n"], OK, body);
        assert!(block_on(list).unwrap_err().message.contains(reason));
    }
}

#[test]
fn an_error_inside_a_200_does_not_complete_an_upload() {
    let (store, s3, _identity) = open(KEYS);
    let upload = store.upload("k");
    s3.serve(&["POST /b/p/k?uploads"], OK, STARTED);
    let mut upload = block_on(upload).unwrap();
    let part = upload.put_part(vec!["abc".into()]);
    s3.serve(&["partNumber=1&uploadId=u", MD5], OK, "");
    block_on(part).unwrap();
    let complete = upload.complete();
    for body in [&error("InternalError"), &error("Other"), "<Result><ETag>all</ETag></Result>"] {
        s3.serve(&["POST /b/p/k?uploadId=u", "<ETag>tag</ETag>"], OK, body);
    }
    block_on(complete).unwrap();
}

#[test]
fn an_abandoned_or_incomplete_upload_is_aborted() {
    let (store, s3, _identity) = open(KEYS);
    drop(store.upload("k"));
    s3.serve(&[], OK, STARTED);
    s3.serve(&["DELETE /b/p/k?uploadId=u"], OK, "");

    let upload = store.upload("k");
    s3.serve(&[], OK, STARTED);
    let mut upload = block_on(upload).unwrap();
    drop(upload.put_part(vec!["abc".into()]));
    assert!(block_on(upload.complete()).is_err());
    s3.serve(&["partNumber=1"], "403", "");
    s3.serve(&["DELETE /b/p/k?uploadId=u"], OK, "");
}

#[test]
fn a_credentials_file_is_rotated_and_has_no_fallback() {
    let dir = TestDir::new("store-credentials");
    let (store, s3, identity) = open(&format!("aws.credentials.file={}", dir.join("keys").display()));
    assert_eq!(block_on(store.delete("k")).unwrap_err().kind, ErrorKind::AccessDenied);
    for (lines, expected) in [
        ("\u{feff}aws.access.key.id = ONE\r\n#aws.access.key.id=OLD\r", &["Credential=ONE/"][..]),
        ("rsm.config.storage.aws.access.key.id=TWO\naws.session.token=t\\=", &["=TWO/", "token: t=\r"]),
        ("aws.access.key.id THR\\\n  \\u0045E", &["=THREE/"]),
    ] {
        fs::write(dir.join("keys"), format!("{lines}\naws.secret.access.key=s")).unwrap();
        let delete = store.delete("k");
        s3.serve(expected, OK, "");
        block_on(delete).unwrap();
    }
    fs::write(dir.join("keys"), "aws.access.key.id=a\0\naws.secret.access.key=s").unwrap();
    assert_eq!(block_on(store.delete("k")).unwrap_err().kind, ErrorKind::AccessDenied);
    assert!(s3.is_idle() && identity.is_idle());
}

#[test]
fn the_instance_role_is_used_if_a_setting_names_it() {
    let (store, s3, identity) = open("aws.credentials.provider.class=InstanceProfileCredentialsProvider");
    let delete = store.delete("k");
    let key =
        r#"{"AccessKeyId":"ROLE","SecretAccessKey":"s","Token":"t","Expiration":"2100-01-01T00:00:00Z"}"#;
    identity.serve(&["PUT /latest/api/token"], OK, "session");
    identity.serve(&["security-credentials/ "], OK, "broker");
    identity.serve(&["security-credentials/broker "], OK, key);
    s3.serve(&["Credential=ROLE/", "x-amz-security-token: t"], OK, "");
    block_on(delete).unwrap();
}

#[test]
fn a_web_identity_is_used_if_a_setting_names_it() {
    let dir = TestDir::new("store-web-identity");
    fs::write(dir.join("token"), "hunter2").unwrap();
    let (store, s3, identity) = open(&format!(
        "aws.credentials.provider.class=WebIdentityTokenFileCredentialsProvider AWS_ROLE_ARN=arn \
         AWS_WEB_IDENTITY_TOKEN_FILE={}",
        dir.join("token").display()
    ));
    let delete = store.delete("k");
    (0..4).for_each(|_| identity.serve(&[], "404", "Cannot POST /?WebIdentityToken=hunter2"));
    assert_eq!(
        block_on(delete).unwrap_err().message,
        "cannot delete \"k\": no credentials: HTTP 404 Not Found"
    );

    let delete = store.delete("k");
    let key = "<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>WEB</AccessKeyId>\
               <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
               <Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult>\
               </Response>";
    identity.serve(&["RoleArn=arn", "WebIdentityToken=hunter2"], OK, key);
    s3.serve(&["Credential=WEB/"], OK, "");
    block_on(delete).unwrap();
}

#[test]
fn container_credentials_are_fetched_with_the_token_and_cached() {
    let dir = TestDir::new("store-container");
    fs::write(dir.join("token"), "from-file\n").unwrap();
    let file = format!("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE={}", dir.join("token").display());
    for (variable, header) in [
        (&file[..], "authorization: from-file\r"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN=text", "authorization: text\r"),
        ("", ""),
    ] {
        let (store, s3, identity) =
            open(&format!("aws.credentials.provider.class=ContainerCredentialsProvider {variable}"));
        let deletes = [store.delete("a"), store.delete("b")];
        identity.serve(
            &["GET /v1/credentials ", header],
            OK,
            r#"{"AccessKeyId":"POD","SecretAccessKey":"s","Token":"t"}"#,
        );
        (0..2).for_each(|_| s3.serve(&["Credential=POD/", "x-amz-security-token: t"], OK, ""));
        assert!(deletes.map(block_on).iter().all(Result::is_ok) && identity.is_idle());
    }
}

#[test]
fn new_objects_are_encrypted_with_the_key_and_throttling_keeps_finished_parts() {
    let (store, s3, _identity) = open(&format!("{KEYS} s3.sse.kms.key.id=alias/tier"));
    let headers = ["x-amz-server-side-encryption: aws:kms\r", "aws-kms-key-id: alias/tier\r"];
    let put = store.put("k", vec!["abc".into()]);
    s3.serve(&headers, OK, "");
    block_on(put).unwrap();

    let upload = store.upload("k");
    s3.serve(&headers, OK, STARTED);
    let mut upload = block_on(upload).unwrap();
    let part = upload.put_part(vec!["abc".into()]);
    (0..4).for_each(|_| s3.serve(&["partNumber=1&uploadId=u"], "503", &error("SlowDown")));
    s3.serve(&["partNumber=1&uploadId=u"], OK, "");
    block_on(part).unwrap();

    drop((upload.put_part(vec!["def".into()]), upload));
    (0..4).for_each(|_| s3.serve(&["partNumber=2&uploadId=u"], "503", &error("SlowDown")));
    s3.serve(&["DELETE /b/p/k?uploadId=u"], OK, "");
}

#[test]
fn the_revisions_of_a_backup_are_found_behind_an_empty_page() {
    let (store, s3, _identity) = open(KEYS);
    let revision = Revision { epoch: 1, offset: 2 };
    let page = |content: &str| format!("<ListBucketResult>{content}</ListBucketResult>");
    let entry = format!(
        "<Contents><Key>p/{}</Key><Size>1</Size><LastModified>1970-01-01T00:00:01Z</LastModified></Contents>",
        Subject::Cluster.key(revision)
    );
    std::thread::scope(|scope| {
        scope.spawn(|| {
            s3.serve(&[], OK, &page("<NextContinuationToken>n</NextContinuationToken>"));
            s3.serve(&["continuation-token=n"], OK, &page(&entry));
        });
        assert_eq!(block_on(Subject::Cluster.newest(&*store)).unwrap().unwrap().revision, revision);
    });
}

#[test]
fn the_disk_cache_serves_intact_chunks_within_its_size() {
    let (s3, dir) = (Mock::new(), TestDir::new("store-cache"));
    let config = parse(&format!("s3.bucket.name=b s3.endpoint.url={} {KEYS}", s3.url())).unwrap();
    let disk_cache = Some(DiskCacheConfig { path: dir.path().to_owned(), bytes: 4096, retention: None });
    let store = StoreService::start(&StoreConfig { disk_cache, ..config }, None).unwrap().store();
    let files = || {
        Vec::from_iter(
            fs::read_dir(dir.join("millstream-chunks")).into_iter().flatten().map(|it| it.unwrap().path()),
        )
    };
    let read = |content: &'static str, is_downloaded: bool| {
        let verify = move |bytes: &[u8]| (bytes == content.as_bytes()).then_some(()).ok_or_else(String::new);
        let reading = store.get_range(content, 0..3, Some(Box::new(verify)));
        is_downloaded.then(|| s3.serve(&[content], "206\r\ncontent-range: bytes 0-2/9", content));
        assert_eq!(block_on(reading).unwrap(), content);
        let is_cached = |_| {
            std::thread::sleep(Duration::from_millis(5));
            matches!(&files()[..], [file] if fs::read(file).is_ok_and(|it| it == content.as_bytes()))
        };
        assert!((0..10_000).any(is_cached) && s3.is_idle());
    };
    read("one", true);
    read("one", false);
    fs::write(&files()[0], "bad").unwrap();
    read("one", true);
    read("two", true);
}

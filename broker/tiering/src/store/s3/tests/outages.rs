//! Short failures of the services around the bucket.

use tokio::runtime::Builder;
use tokio::time::Instant;

use super::*;
use crate::store::config::Location;
use crate::store::s3::client;
use crate::store::s3::container::ContainerCredentials;

#[test]
fn a_part_is_retried_after_throttling_or_an_expired_token() {
    let (store, s3, _identity) = open(KEYS);
    let upload = store.upload("k");
    s3.serve(&[], OK, STARTED);
    let mut upload = block_on(upload).unwrap();
    for code in ["ThrottlingException", "KMS.ThrottlingException", "ExpiredToken"] {
        let part = upload.put_part(vec!["abc".into()]);
        s3.serve(&["partNumber="], "400", &error(code));
        s3.serve(&["partNumber="], OK, "");
        block_on(part).unwrap();
    }
}

#[test]
fn container_credentials_outlast_an_agent_that_hangs_or_fails() {
    let agent = Mock::new();
    let config = parse(&format!("s3.bucket.name=b s3.endpoint.url={} {KEYS}", agent.url())).unwrap();
    let Location::S3(config) = config.location else { panic!("{config:?}") };
    let provider = ContainerCredentials::new(client::for_bucket(&config).unwrap(), agent.url(), None);
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let started = Instant::now();
    let key_at = |seconds| {
        runtime.block_on(provider.get(started + Duration::from_secs(seconds))).unwrap().key_id.clone()
    };
    let serve = |id| agent.serve(&[], OK, &format!(r#"{{"AccessKeyId":"{id}","SecretAccessKey":"s"}}"#));
    std::thread::scope(|scope| {
        let first = scope.spawn(|| key_at(0));
        serve("ONE");
        assert_eq!(first.join().unwrap(), "ONE");

        let renewing = scope.spawn(|| key_at(60));
        let unanswered = agent.receive();
        assert_eq!(key_at(61), "ONE");
        drop(unanswered);
        assert_eq!([renewing.join().unwrap(), key_at(119)], ["ONE", "ONE"]);
        assert!(agent.is_idle());

        let renewing = scope.spawn(|| key_at(120));
        serve("TWO");
        assert_eq!([renewing.join().unwrap(), key_at(121)], ["TWO", "TWO"]);
    });
}

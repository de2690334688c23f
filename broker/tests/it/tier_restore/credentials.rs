//! SCRAM credentials are never readable in the bucket, and a restore says which are missing.

use std::num::NonZeroU32;

use security::sasl::scram::{Credential, Hash, ITERATIONS_MIN};
use test_broker::http::Http;

use super::*;

const SALT: &str = "salt-of-alice";
const ALICE: &str = "SCRAM-SHA-256=[name=alice,password=old,salt=c2FsdC1vZi1hbGljZQ==]";

/// The bucket of a cluster with the users alice and bob.
fn bucket_with_users(settings: &str) -> TestDir {
    let bucket = TestDir::new("bucket");
    let old = Node::new(1, &bucket, settings);
    let [a, b] = ["a", "b"].map(|dir| old.path(dir).display().to_string());
    let bob = "SCRAM-SHA-512=[name=bob,password=old]";
    assert_eq!(run(&["format", &a, &b, "--add-scram", ALICE, "--add-scram", bob], b"").code, 0);
    let mut old = old.started();
    old.ok(&format!("topic create orders {TIERED}"));
    old.await_plan(&["1 topic,"]);
    old.server.stop();
    let iterations = NonZeroU32::new(ITERATIONS_MIN).unwrap();
    let alice = Credential::from_password(Hash::Sha256, "old", SALT.into(), iterations);
    for entry in fs::read_dir(bucket.join("_millstream/backup/cluster")).unwrap() {
        let bytes = fs::read(entry.unwrap().path()).unwrap();
        for secret in [&alice.salt, &alice.stored_key, &alice.server_key] {
            assert!(
                !bytes.windows(secret.len()).any(|it| it == &secret[..]),
                "a credential is in clear text"
            );
        }
    }
    bucket
}

/// Starts a restored node, and returns which of the passwords `old` and `new` alice can log in with.
fn passwords_of_alice(mut node: Node) -> Vec<&'static str> {
    node.server.set_arguments(&["--set", "http_login=true"]);
    node.server.start_again();
    let http = Http::at(&mut node.server, "metrics");
    ["old", "new"].into_iter().filter(|it| http.as_user("alice", it).get("/metrics").status == 200).collect()
}

#[test]
fn without_a_key_a_restore_names_the_users_and_takes_new_credentials() {
    let bucket = bucket_with_users("");
    let node = Node::new(1, &bucket, "");
    node.await_plan(&["0 users", "--add-scram: alice (SCRAM-SHA-256), bob (SCRAM-SHA-512)\n"]);
    let only_scram = "restore --yes --set listeners=SASL_PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:1 \
        --set sasl.enabled.mechanisms=SCRAM-SHA-256";
    fails(&node.tier(only_scram), 1, "no user could log in");
    let report = node.restore("--add-scram SCRAM-SHA-256=[name=alice,password=new]");
    assert!(report.contains("--add-scram: bob (SCRAM-SHA-512)\n"), "{report}");
    assert_eq!(passwords_of_alice(node), ["new"]);
}

#[test]
fn encrypted_credentials_are_restored_only_with_their_key() {
    let bucket = bucket_with_users(&format!("tier_backup_key = '{BACKUP_KEY}'"));
    let node = Node::new(1, &bucket, "");
    let wrong_key = format!("--set tier_backup_key={}=", "A".repeat(43));
    fails(&node.tier("restore --yes"), 1, "`tier_backup_key` is not set");
    fails(&node.tier(&format!("restore --yes {wrong_key}")), 1, "is not the key that encrypted");
    assert!(!node.path("a").exists());
    for key in ["", &wrong_key] {
        let plan = node.tier(&format!("restore --dry-run --without-backup-key {key}"));
        assert!(plan.code == 0 && plan.out.contains("alice (SCRAM-SHA-256), bob"), "{plan:?}");
    }
    let report = node.restore(&format!("--set tier_backup_key={BACKUP_KEY}"));
    assert!(report.contains("2 users") && !report.contains("--add-scram"), "{report}");
    assert_eq!(passwords_of_alice(node), ["old"]);
}

/// Version 0.4.0 wrote the fixture, for a node that was formatted with [`ALICE`] and had the topic `orders`.
#[test]
fn a_backup_with_credentials_in_clear_text_is_restored() {
    let bucket = TestDir::new("bucket");
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/cluster-backup-0.4.0");
    copy_dir(&fixture, &bucket.join("_millstream/backup/cluster"));
    let node = Node::new(1, &bucket, &format!("tier_backup_key = '{BACKUP_KEY}'"));
    let report = node.restore("");
    assert!(report.contains("1 topic,") && report.contains("1 user,"), "{report}");
    assert_eq!(passwords_of_alice(node), ["old"]);
}

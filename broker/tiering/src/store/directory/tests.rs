use std::os::unix::fs::MetadataExt;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use test_support::test_dir::TestDir;

use super::*;
use crate::store::config::{Location, StoreConfig, tests::parse};
use crate::store::service::{StoreService, block_on};
use crate::store::{Store, StoreFuture};

/// A store in the subdirectory `root`, with the node's state next to it.
fn open(dir: &TestDir, is_default: bool, key_prefix: &str) -> Rc<dyn Store> {
    let location = Location::Directory { root: dir.join("root"), is_default };
    let config = StoreConfig { location, key_prefix: key_prefix.into(), ..parse("").unwrap() };
    StoreService::start(&config, Some(dir.path())).unwrap().store()
}

fn outcome<T>(operation: StoreFuture<T>) -> Result<(), ErrorKind> {
    block_on(operation).map(drop).map_err(|error| error.kind)
}

fn outcomes(store: &dyn Store, key: &str) -> [Result<(), ErrorKind>; 6] {
    [
        outcome(store.create(key, "x".into())),
        outcome(store.put(key, Vec::new())),
        outcome(store.upload(key)),
        outcome(store.get(key, 9)),
        outcome(store.delete(key)),
        outcome(store.list(&format!("{key}/"), None)),
    ]
}

fn keys(store: &dyn Store) -> Vec<String> {
    block_on(store.list("", None)).unwrap().objects.into_iter().map(|object| object.key).collect()
}

#[test]
fn objects_are_written_read_and_deleted_below_the_prefix() {
    let dir = TestDir::new("store-objects");
    let store = open(&dir, true, "p/q-");
    assert_eq!(outcome(store.get("t/a", 9)), Err(ErrorKind::NotFound));
    assert!(keys(&*store).is_empty() && !dir.join("root").exists());
    block_on(store.put("t/a", vec!["abc".into(), Bytes::new(), "def".into()])).unwrap();
    block_on(open(&dir, true, "p/").put("other", Vec::new())).unwrap();
    assert_eq!(fs::read(dir.join("root/p/q-t/a")).unwrap(), b"abcdef");
    assert_eq!(keys(&*store), ["t/a"]);

    assert_eq!(block_on(store.get("t/a", 6)).unwrap(), "abcdef");
    assert_eq!(block_on(store.get_range("t/a", 2..5, None)).unwrap(), "cde");
    assert_eq!(outcome(store.get("t/a", 5)), Err(ErrorKind::Corrupt));
    assert_eq!(outcome(store.get_range("t/a", 2..u64::MAX, None)), Err(ErrorKind::Corrupt));
    let rejected = store.get_range("t/a", 0..1, Some(Box::new(|_| Err("wrong checksum".into()))));
    assert_eq!(outcome(rejected), Err(ErrorKind::Corrupt));

    assert_eq!([outcome(store.delete("t/a")), outcome(store.delete("t/a"))], [Ok(()); 2]);
    assert!(!dir.join("root/p/q-t").exists() && dir.join("root/p/other").exists());
}

#[test]
fn other_users_cannot_reach_the_objects() {
    let dir = TestDir::new("store-modes");
    block_on(open(&dir, true, "").put("t/0/a", Vec::new())).unwrap();
    for created in ["root", "root/.millstream", "root/t", "root/t/0"] {
        assert_eq!(fs::metadata(dir.join(created)).unwrap().mode() & 0o007, 0, "{created}");
    }
}

#[test]
fn one_of_concurrent_creations_wins() {
    let dir = TestDir::new("store-create");
    let store = open(&dir, true, "");
    let results = block_on(join_all((0..8).map(|writer| store.create("a/b", vec![writer].into()))));
    let winner = block_on(store.get("a/b", 1)).unwrap()[0];
    for (writer, result) in (0..).zip(results) {
        assert_eq!(result.err().map(|it| it.kind), (writer != winner).then_some(ErrorKind::AlreadyExists));
    }
}

#[test]
fn an_upload_is_invisible_until_it_is_complete() {
    let dir = TestDir::new("store-upload");
    let store = open(&dir, true, "");
    let mut upload = block_on(store.upload("a/b")).unwrap();
    let parts = ["ab", "cd", "e"].map(|part| upload.put_part(vec![part.into()]));
    assert_eq!(parts.map(outcome), [Ok(()); 3]);
    assert!(keys(&*store).is_empty());
    block_on(upload.complete()).unwrap();
    assert_eq!(block_on(store.get("a/b", 9)).unwrap(), "abcde");
}

#[test]
fn only_old_staged_files_are_removed() {
    let dir = TestDir::new("store-staged");
    let staging = dir.join("root/.millstream");
    fs::create_dir_all(&staging).unwrap();
    for (name, hours) in [("old", 25), ("recent", 1)] {
        let modified = SystemTime::now() - Duration::from_secs(hours * 3600);
        File::create(staging.join(name)).unwrap().set_modified(modified).unwrap();
    }
    block_on(open(&dir, false, "").create("a", Bytes::new())).unwrap();
    let names: Vec<_> = fs::read_dir(staging).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names, ["recent"]);
}

#[test]
fn keys_cannot_leave_the_root() {
    let dir = TestDir::new("store-keys");
    let (store, absolute) = (open(&dir, true, ""), dir.join("a").display().to_string());
    for key in ["../a", "a/../../a", &absolute, "a//b", "a/", "a\0", ".millstream/a", &"a/a".repeat(400)] {
        assert_eq!(outcomes(&*store, key), [Err(ErrorKind::Unsupported); 6], "{key}");
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn an_unmounted_root_is_unavailable_even_after_a_restart() {
    let dir = TestDir::new("store-unmounted");
    let (store, root, away) = (open(&dir, false, ""), dir.join("root"), dir.join("away"));
    let unavailable = [Err(ErrorKind::Unavailable); 6];
    assert_eq!(outcomes(&*store, "a"), unavailable);
    fs::create_dir(&root).unwrap();
    block_on(store.put("kept", Vec::new())).unwrap();

    fs::rename(&root, &away).unwrap();
    fs::create_dir(&root).unwrap();
    assert_eq!(outcomes(&*store, "a"), unavailable);
    let restarted = open(&dir, false, "");
    assert_eq!(outcomes(&*restarted, "a"), unavailable);

    // This succeeds only if the mount point is still empty.
    fs::rename(&away, &root).unwrap();
    assert_eq!(outcomes(&*restarted, "a"), [Ok(()); 6]);
    assert_eq!(keys(&*restarted), ["kept"]);
}

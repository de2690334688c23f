//! An in-memory object store with fault injection, for tests and the simulator.
//!
//! An operation takes effect when its method is called, and its future is ready at once.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::ready;
use std::ops::{Bound, Range};
use std::rc::Rc;

use bytes::Bytes;

use super::{ErrorKind, Object, Page, Store, StoreError, StoreFuture, Upload, Verifier};

/// Clones refer to the same objects.
#[derive(Clone, Default)]
pub struct MemoryStore(Rc<State>);

/// What a request does to its key. Completing an upload is a `Put`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Put,
    Get,
    Delete,
    List,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The operation fails without an effect.
    Refuse(ErrorKind),
    /// The operation takes effect, and then fails with [`ErrorKind::Unavailable`].
    LoseResponse,
}

type FaultRule = Box<dyn FnMut(Operation, &str) -> Option<Fault>>;

#[derive(Default)]
struct State {
    objects: RefCell<BTreeMap<String, StoredObject>>,
    now_ms: Cell<i64>,
    fault_rule: RefCell<Option<FaultRule>>,
    counts: RefCell<BTreeMap<Operation, u64>>,
}

struct StoredObject {
    bytes: Bytes,
    modified_ms: i64,
}

impl MemoryStore {
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the modification time of the objects that are written from now on.
    pub fn set_now_ms(&self, now_ms: i64) {
        self.0.now_ms.set(now_ms);
    }

    /// Consults `rule` before each operation of [`Store`], with the key or the listed prefix.
    pub fn fail_with(&self, rule: impl FnMut(Operation, &str) -> Option<Fault> + 'static) {
        self.0.fault_rule.replace(Some(Box::new(rule)));
    }

    pub fn stop_failing(&self) {
        self.0.fault_rule.take();
    }

    /// The number of requests of this kind so far, including those that failed.
    pub fn count(&self, operation: Operation) -> u64 {
        self.0.counts.borrow().get(&operation).copied().unwrap_or(0)
    }

    /// All keys, in ascending order. This method and the next three bypass the faults and the counts.
    pub fn keys(&self) -> Vec<String> {
        self.0.objects.borrow().keys().cloned().collect()
    }

    pub fn contents(&self, key: &str) -> Option<Bytes> {
        self.0.objects.borrow().get(key).map(|object| object.bytes.clone())
    }

    pub fn insert(&self, key: &str, bytes: impl Into<Bytes>) {
        let object = StoredObject { bytes: bytes.into(), modified_ms: self.0.now_ms.get() };
        self.0.objects.borrow_mut().insert(key.to_owned(), object);
    }

    pub fn remove(&self, key: &str) -> Option<Bytes> {
        self.0.objects.borrow_mut().remove(key).map(|object| object.bytes)
    }

    fn perform<T: 'static>(
        &self,
        operation: Operation,
        key: &str,
        effect: impl FnOnce() -> Result<T, StoreError>,
    ) -> StoreFuture<T> {
        *self.0.counts.borrow_mut().entry(operation).or_default() += 1;
        let fault = self.0.fault_rule.borrow_mut().as_mut().and_then(|rule| rule(operation, key));
        let result = match fault {
            None => effect(),
            Some(Fault::Refuse(kind)) => Err(StoreError::new(kind, "injected fault")),
            Some(Fault::LoseResponse) => {
                drop(effect());
                Err(StoreError::new(ErrorKind::Unavailable, "the response was lost"))
            }
        };
        let describe = |it: StoreError| StoreError::new(it.kind, format!("{operation:?} of `{key}`: {it}"));
        Box::pin(ready(result.map_err(describe)))
    }

    fn existing(&self, key: &str) -> Result<Bytes, StoreError> {
        self.contents(key).ok_or_else(|| StoreError::new(ErrorKind::NotFound, "no such object"))
    }
}

impl Store for MemoryStore {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        self.perform(Operation::Put, key, || {
            self.insert(key, parts.concat());
            Ok(())
        })
    }

    fn create(&self, key: &str, bytes: Bytes) -> StoreFuture<()> {
        self.perform(Operation::Put, key, || {
            if self.contents(key).is_some() {
                return Err(StoreError::new(ErrorKind::AlreadyExists, "the object exists"));
            }
            self.insert(key, bytes);
            Ok(())
        })
    }

    fn upload(&self, key: &str) -> StoreFuture<Box<dyn Upload>> {
        let upload: Box<dyn Upload> =
            Box::new(MemoryUpload { store: self.clone(), key: key.to_owned(), parts: Vec::new() });
        Box::pin(ready(Ok(upload)))
    }

    fn get(&self, key: &str, bytes_max: u64) -> StoreFuture<Bytes> {
        self.perform(Operation::Get, key, || match self.existing(key)? {
            bytes if bytes.len() as u64 <= bytes_max => Ok(bytes),
            _ => Err(StoreError::new(ErrorKind::Corrupt, format!("the object exceeds {bytes_max} bytes"))),
        })
    }

    fn get_range(&self, key: &str, range: Range<u64>, verifier: Option<Verifier>) -> StoreFuture<Bytes> {
        self.perform(Operation::Get, key, || {
            let corrupt = |reason| StoreError::new(ErrorKind::Corrupt, reason);
            let object = self.existing(key)?;
            let bounds = usize::try_from(range.start).ok().zip(usize::try_from(range.end).ok());
            let bytes = bounds.and_then(|(start, end)| object.get(start..end));
            let bytes = bytes.ok_or_else(|| corrupt(format!("the object has no bytes {range:?}")))?;
            verifier.map_or(Ok(()), |verify| verify(bytes)).map_err(corrupt)?;
            Ok(object.slice_ref(bytes))
        })
    }

    fn delete(&self, key: &str) -> StoreFuture<()> {
        self.perform(Operation::Delete, key, || {
            self.remove(key);
            Ok(())
        })
    }

    /// Lists in descending order, so that no caller comes to depend on the usual one.
    fn list(&self, prefix: &str, token: Option<String>) -> StoreFuture<Page> {
        assert!(prefix.is_empty() || prefix.ends_with('/'), "`{prefix}` does not end in a slash");
        self.perform(Operation::List, prefix, || {
            let all = self.0.objects.borrow();
            let objects: Vec<Object> = all
                .range((Bound::Included(prefix.to_owned()), token.map_or(Bound::Unbounded, Bound::Excluded)))
                .rev()
                .filter(|(key, _)| key.starts_with(prefix))
                .take(PAGE_OBJECTS)
                .map(|(key, it)| Object {
                    key: key.clone(),
                    bytes: it.bytes.len() as u64,
                    modified_ms: it.modified_ms,
                })
                .collect();
            Ok(Page { next: objects.get(PAGE_OBJECTS - 1).map(|last| last.key.clone()), objects })
        })
    }
}

struct MemoryUpload {
    store: MemoryStore,
    key: String,
    parts: Vec<Bytes>,
}

impl Upload for MemoryUpload {
    fn put_part(&mut self, parts: Vec<Bytes>) -> StoreFuture<()> {
        // Invariant: only the last part may be smaller. Tests may go below the minimum size of S3.
        let size = |part: Option<&Bytes>| part.map(Bytes::len);
        assert_eq!(size(self.parts.first()), size(self.parts.last()), "the parts of `{}` differ", self.key);
        self.parts.push(parts.concat().into());
        Box::pin(ready(Ok(())))
    }

    fn complete(self: Box<Self>) -> StoreFuture<()> {
        self.store.put(&self.key, self.parts)
    }
}

/// Small, so that most listings have several pages.
const PAGE_OBJECTS: usize = 16;

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn result<T>(future: StoreFuture<T>) -> Result<T, ErrorKind> {
        future.now_or_never().unwrap().map_err(|error| error.kind)
    }

    #[test]
    fn reads_are_exact_or_fail() {
        let store = MemoryStore::new();
        let mut upload = result(store.upload("a")).unwrap();
        result(upload.put_part(vec!["01".into(), "23".into()])).unwrap();
        assert_eq!(result(store.get("a", 4)), Err(ErrorKind::NotFound));
        result(upload.complete()).unwrap();
        assert_eq!(result(store.create("a", "other".into())), Err(ErrorKind::AlreadyExists));
        assert_eq!(result(store.get("a", 4)).unwrap(), "0123");
        assert_eq!(result(store.get("a", 3)), Err(ErrorKind::Corrupt));
        assert_eq!(result(store.get_range("a", 1..3, None)).unwrap(), "12");
        assert_eq!(result(store.get_range("a", 1..5, None)), Err(ErrorKind::Corrupt));
        let reject: Verifier = Box::new(|_| Err("wrong checksum".to_owned()));
        assert_eq!(result(store.get_range("a", 1..3, Some(reject))), Err(ErrorKind::Corrupt));
    }

    #[test]
    fn a_write_whose_response_is_lost_takes_effect() {
        let store = MemoryStore::new();
        store.fail_with(|_, key| {
            Some(if key == "lost" { Fault::LoseResponse } else { Fault::Refuse(ErrorKind::AccessDenied) })
        });
        assert_eq!(result(store.put("lost", Vec::new())), Err(ErrorKind::Unavailable));
        assert_eq!(result(store.put("refused", Vec::new())), Err(ErrorKind::AccessDenied));
        assert_eq!((store.keys(), store.count(Operation::Put)), (vec!["lost".to_owned()], 2));
    }

    #[test]
    fn a_listing_is_complete_while_its_objects_are_deleted() {
        let store = MemoryStore::new();
        for key in (0..40).map(|index| format!("b/{index}")).chain(["a/0".into(), "bb/0".into()]) {
            store.insert(&key, "x");
        }
        let mut token = None;
        loop {
            let page = result(store.list("b/", token)).unwrap();
            assert!(page.objects.iter().all(|object| store.remove(&object.key).is_some()));
            let Some(next) = page.next else { break };
            token = Some(next);
        }
        assert_eq!(store.keys(), ["a/0", "bb/0"]);
    }
}

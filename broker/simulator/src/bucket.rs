//! An object store that all nodes share, with latency and faults. A request that was sent takes effect even
//! if its sender has died or given up.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use tiering::store::memory::{MemoryStore, Operation};
use tiering::store::{ErrorKind, Page, Store, StoreError, StoreFuture, Upload, Verifier};

use crate::world::World;

pub(crate) struct Bucket {
    world: World,
    /// Direct access, without latency or faults.
    pub(crate) objects: MemoryStore,
    rule: RefCell<Option<Rule>>,
    held: RefCell<Vec<Box<dyn FnOnce()>>>,
    /// Every request so far, in the order sent.
    pub(crate) requests: RefCell<Vec<Request>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) node: i32,
    pub(crate) operation: Operation,
    /// The key, or the prefix of a listing.
    pub(crate) key: String,
}

/// What goes wrong with one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreFault {
    /// It fails without an effect.
    Refuse(ErrorKind),
    /// It fails at once, and takes effect this much later.
    TimeOut(Duration),
    /// It takes effect and succeeds this much later.
    Delay(Duration),
    /// It takes effect and succeeds after [`Bucket::heal`].
    Hold,
    /// A ranged read has a wrong bit. Other requests are unaffected.
    FlipBit,
}

type Rule = Box<dyn FnMut(&Request) -> Option<StoreFault>>;

/// For each direction.
const LATENCY_US: Range<u64> = 1000..10_000;

impl Bucket {
    pub(crate) fn new(world: &World) -> Rc<Self> {
        let (rule, held, requests) = Default::default();
        Rc::new(Self { world: world.clone(), objects: MemoryStore::new(), rule, held, requests })
    }

    pub(crate) fn store_of(self: &Rc<Self>, node: i32) -> Rc<dyn Store> {
        Rc::new(NodeStore { bucket: self.clone(), node })
    }

    /// Consults `rule`, instead of the previous one, whenever a request is sent.
    pub(crate) fn fail_with(&self, rule: impl FnMut(&Request) -> Option<StoreFault> + 'static) {
        self.rule.replace(Some(Box::new(rule)));
    }

    /// Fails every request until [`Self::heal`].
    pub(crate) fn stop(&self) {
        self.fail_with(|_| Some(StoreFault::Refuse(ErrorKind::Unavailable)));
    }

    /// Answers no request until [`Self::heal`].
    pub(crate) fn hang(&self) {
        self.fail_with(|_| Some(StoreFault::Hold));
    }

    /// Until [`Self::heal`], refuses writes while it holds at least `bytes`, with the error of SeaweedFS.
    pub(crate) fn set_quota(&self, bytes: usize) {
        let objects = self.objects.clone();
        self.fail_with(move |request| {
            let is_refused = request.operation == Operation::Put && total_bytes(&objects) >= bytes;
            is_refused.then_some(StoreFault::Refuse(ErrorKind::AccessDenied))
        });
    }

    pub(crate) fn stored_bytes(&self) -> usize {
        total_bytes(&self.objects)
    }

    /// Removes the rule, and lets the held requests proceed.
    pub(crate) fn heal(&self) {
        self.rule.take();
        for proceed in self.held.take() {
            self.world.after(self.latency(), proceed);
        }
    }

    #[cfg(test)]
    pub(crate) fn has_held_requests(&self) -> bool {
        !self.held.borrow().is_empty()
    }

    fn latency(&self) -> Duration {
        Duration::from_micros(LATENCY_US.start + self.world.below(LATENCY_US.end - LATENCY_US.start))
    }

    /// Returns a function that sends a response, and the future that receives it.
    fn response_channel<T: 'static>(&self) -> (Responder<T>, StoreFuture<T>) {
        let slot = Rc::new((Cell::new(None), Cell::new(None::<Waker>)));
        let (world, latency, receiver) = (self.world.clone(), self.latency(), Rc::downgrade(&slot));
        let respond = move |result| {
            world.after(latency, move || {
                if let Some((response, waker)) = receiver.upgrade().as_deref() {
                    response.set(Some(result));
                    waker.take().into_iter().for_each(Waker::wake);
                }
            });
        };
        let response = poll_fn(move |context| {
            slot.1.set(Some(context.waker().clone()));
            slot.0.take().map_or(Poll::Pending, Poll::Ready)
        });
        (Box::new(respond), Box::pin(response))
    }
}

fn total_bytes(objects: &MemoryStore) -> usize {
    objects.keys().iter().filter_map(|key| objects.contents(key)).map(|it| it.len()).sum()
}

type Responder<T> = Box<dyn FnOnce(Result<T, StoreError>)>;

/// The bucket as one node reaches it.
#[derive(Clone)]
struct NodeStore {
    bucket: Rc<Bucket>,
    node: i32,
}

impl NodeStore {
    /// Runs `effect` when the request arrives, with the key and the request's fault.
    fn send<T: 'static>(
        &self,
        operation: Operation,
        key: &str,
        effect: impl FnOnce(&Bucket, &str, Option<StoreFault>) -> StoreFuture<T> + 'static,
    ) -> StoreFuture<T> {
        let (bucket, request) = (&self.bucket, Request { node: self.node, operation, key: key.to_owned() });
        let fault = bucket.rule.borrow_mut().as_mut().and_then(|rule| rule(&request));
        bucket.world.trace(format_args!("node {}: {operation:?} {key} (fault: {fault:?})", self.node));
        bucket.requests.borrow_mut().push(request.clone());
        let (respond, response) = bucket.response_channel();
        let error = |kind| Err(StoreError::new(kind, format!("{operation:?} of `{key}`: simulated fault")));
        let target = bucket.clone();
        let perform = move || {
            target.objects.set_now_ms(target.world.wall_ms());
            result_of(effect(&target, &request.key, fault))
        };
        match fault {
            Some(StoreFault::Refuse(kind)) => respond(error(kind)),
            Some(StoreFault::TimeOut(delay)) => {
                respond(error(ErrorKind::Unavailable));
                bucket.world.after(delay, || drop(perform()));
            }
            Some(StoreFault::Delay(delay)) => _ = bucket.world.after(delay, || respond(perform())),
            Some(StoreFault::Hold) => bucket.held.borrow_mut().push(Box::new(|| respond(perform()))),
            Some(StoreFault::FlipBit) | None => {
                _ = bucket.world.after(bucket.latency(), || respond(perform()))
            }
        }
        response
    }
}

impl Store for NodeStore {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        self.send(Operation::Put, key, |bucket, key, _| bucket.objects.put(key, parts))
    }

    fn create(&self, key: &str, bytes: Bytes) -> StoreFuture<()> {
        self.send(Operation::Put, key, |bucket, key, _| bucket.objects.create(key, bytes))
    }

    fn upload(&self, key: &str) -> StoreFuture<Box<dyn Upload>> {
        let store = self.clone();
        self.send(Operation::Put, key, |bucket, key, _| {
            let (upload, key) = (bucket.objects.upload(key), key.to_owned());
            Box::pin(async {
                Ok(Box::new(NodeUpload { store, key, upload: upload.await? }) as Box<dyn Upload>)
            })
        })
    }

    fn get(&self, key: &str, bytes_max: u64) -> StoreFuture<Bytes> {
        self.send(Operation::Get, key, move |bucket, key, _| bucket.objects.get(key, bytes_max))
    }

    fn get_range(&self, key: &str, range: Range<u64>, verifier: Option<Verifier>) -> StoreFuture<Bytes> {
        self.send(Operation::Get, key, |bucket, key, fault| {
            let object = bucket.objects.contents(key);
            let is_flipped = fault == Some(StoreFault::FlipBit) && !range.is_empty();
            let Some(mut object) =
                object.filter(|it| is_flipped && range.end <= it.len() as u64).map(Vec::from)
            else {
                return bucket.objects.get_range(key, range, verifier);
            };
            object[(range.start + bucket.world.below(range.end - range.start)) as usize] ^= 1;
            let corrupt = MemoryStore::new();
            corrupt.insert(key, object);
            corrupt.get_range(key, range, verifier)
        })
    }

    fn delete(&self, key: &str) -> StoreFuture<()> {
        self.send(Operation::Delete, key, |bucket, key, _| bucket.objects.delete(key))
    }

    fn list(&self, prefix: &str, token: Option<String>) -> StoreFuture<Page> {
        self.send(Operation::List, prefix, |bucket, prefix, _| bucket.objects.list(prefix, token))
    }
}

/// The start, each part and the completion are `Put` requests.
struct NodeUpload {
    store: NodeStore,
    key: String,
    upload: Box<dyn Upload>,
}

impl Upload for NodeUpload {
    fn put_part(&mut self, parts: Vec<Bytes>) -> StoreFuture<()> {
        let added = self.upload.put_part(parts);
        self.store.send(Operation::Put, &self.key, |_, _, _| added)
    }

    fn complete(self: Box<Self>) -> StoreFuture<()> {
        let Self { store, key, upload } = *self;
        store.send(Operation::Put, &key, |_, _, _| upload.complete())
    }
}

pub(crate) fn result_of<T>(mut future: StoreFuture<T>) -> Result<T, StoreError> {
    match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("the memory store completes at once"),
    }
}

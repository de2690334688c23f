//! A client's connection to one run of the broker. Each call runs the simulation until the response arrives.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::{Message, ProduceRequest, ProduceResponse};
use reactor::host;

use crate::client::{Client, REQUEST_TIMEOUT};
use crate::network::Teardown;
use crate::process::Process;
use crate::producer::produce_request;
use crate::world::World;

pub(super) struct Session {
    pub(super) world: World,
    process: Rc<Process>,
    broker: SocketAddr,
    client: Option<Client>,
    /// The simulation steps until the client stops waiting, so that a crash interrupts a request.
    pub(super) steps_left: u64,
    /// A request may still take effect. Nothing more is sent, because it could overtake that request.
    pub(super) is_broken: bool,
}

/// The timeout in requests, which is shorter than the client's own.
pub(super) const TIMEOUT_MS: i32 = 2000;
/// Shorter than most writes take.
const PIPELINE_PAUSE_US_MAX: u64 = 150;
const ATTEMPTS_MAX: u32 = 11;

impl Session {
    pub(super) fn new(world: &World, broker: SocketAddr) -> Self {
        let process = world.start_process("client", IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1)), 1, &[]);
        Self { world: world.clone(), process, broker, client: None, steps_left: u64::MAX, is_broken: false }
    }

    /// Sends a request once. `None` if the outcome is unknown.
    pub(super) fn call<Q: Message + 'static, A: Message + 'static>(
        &mut self,
        version: i16,
        request: Q,
    ) -> Option<A> {
        self.pipeline(version, vec![request]).pop()
    }

    /// Sends requests without waiting for their responses, and returns those that arrive. The outcome of the
    /// remaining requests is unknown.
    pub(super) fn pipeline<Q: Message + 'static, A: Message + 'static>(
        &mut self,
        version: i16,
        requests: Vec<Q>,
    ) -> Vec<A> {
        if self.is_broken {
            return Vec::new();
        }
        let responses = Rc::new(RefCell::new(Vec::new()));
        let (client, broker, received) = (self.client.take(), self.broker, responses.clone());
        let exchange = async move {
            let mut client = match client {
                Some(client) => client,
                None => Client::connect(broker, "model").await.ok()?,
            };
            for (at, request) in requests.iter().enumerate() {
                if at > 0 {
                    host().sleep(Duration::from_micros(host().random() % PIPELINE_PAUSE_US_MAX)).await;
                }
                client.send(version, request).await.ok()?;
            }
            for _ in &requests {
                let response = client.receive(REQUEST_TIMEOUT).await.ok()?;
                received.borrow_mut().push(response);
            }
            Some(client)
        };
        self.client = self.wait_for(exchange).flatten();
        self.is_broken = self.client.is_none();
        if self.is_broken {
            self.trace(format_args!("{} gets no response", Q::NAME));
        }
        responses.take()
    }

    /// Returns the base offset. `None` if the outcome is unknown.
    pub(super) fn produce(
        &mut self,
        partition: (&str, i32),
        batch: Bytes,
        transactional_id: Option<String>,
    ) -> Option<Result<i64, ErrorCode>> {
        let request = produce_request(partition, batch);
        let request = ProduceRequest { transactional_id, timeout_ms: TIMEOUT_MS, ..request };
        let mut response: ProduceResponse = self.call(12, request.clone())?;
        // Lost producer state shows only in the response to a retry.
        if response.responses[0].partition_responses[0].error_code == ErrorCode::NOT_ENOUGH_REPLICAS.0 {
            self.world.run_for(Duration::from_millis(500));
            response = self.call(12, request)?;
        }
        let response = &response.responses[0].partition_responses[0];
        Some(self.outcome(response.error_code)?.map(|()| response.base_offset))
    }

    /// Interprets an error code. `None` if the outcome is unknown.
    pub(super) fn outcome(&mut self, error_code: i16) -> Option<Result<(), ErrorCode>> {
        match ErrorCode(error_code) {
            ErrorCode::NONE => Some(Ok(())),
            ErrorCode::REQUEST_TIMED_OUT => {
                self.trace(format_args!("a request times out"));
                self.is_broken = true;
                None
            }
            error => Some(Err(error)),
        }
    }

    /// Repeats `attempt` with growing pauses, for about two seconds, until it does not fail.
    pub(super) fn retry<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Self) -> Option<Result<T, ErrorCode>>,
    ) -> Option<Result<T, ErrorCode>> {
        for number in 0..ATTEMPTS_MAX {
            match attempt(self)? {
                Ok(done) => return Some(Ok(done)),
                Err(_) => self.world.run_for(Duration::from_millis(1 << number)),
            }
        }
        attempt(self)
    }

    pub(super) fn trace(&self, step: fmt::Arguments<'_>) {
        self.world.trace(step);
    }

    fn wait_for<T: 'static>(&mut self, work: impl Future<Output = T> + 'static) -> Option<T> {
        let result = Rc::new(Cell::new(None));
        let slot = result.clone();
        self.process.spawn(0, async move { slot.set(Some(work.await)) });
        while self.steps_left > 0 && self.world.step() {
            self.steps_left -= 1;
            if let Some(done) = result.take() {
                return Some(done);
            }
        }
        None
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.client = None;
            self.process.kill(Teardown::Closed);
        }
    }
}

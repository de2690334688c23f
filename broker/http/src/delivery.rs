//! Sends response bodies within a memory budget and a deadline, so that slow readers can neither hold much
//! memory nor hold it for long.

use std::io;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use fairness::{Budget, Name};
use futures_util::stream;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::error::ApiError;

const RESPONSE_BYTES_MAX: usize = 64 << 20;
const BUDGET_BYTES_MAX: usize = 128 << 20;
/// A body of one chunk needs no budget, since connections are limited. A large body is written a chunk at a
/// time, between other connections' requests.
const CHUNK_BYTES: usize = 64 << 10;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Delivery {
    budget: Budget,
    timeout: Duration,
}

/// A budget of about `bytes`, which also admits one response of the largest size.
pub(crate) fn response_budget(bytes: usize) -> Budget {
    Budget::with_overdraft(bytes.min(BUDGET_BYTES_MAX), BUDGET_BYTES_MAX)
}

impl Delivery {
    pub(crate) fn new(bytes: usize) -> Self {
        Self { budget: response_budget(bytes), timeout: DELIVERY_TIMEOUT }
    }

    pub(crate) fn body(&self, bytes: Vec<u8>) -> Result<Body, ApiError> {
        self.body_for(None, bytes)
    }

    /// The responses of one user take at most half of the budget.
    pub(crate) fn body_for(&self, user: Option<Name>, bytes: Vec<u8>) -> Result<Body, ApiError> {
        let length = bytes.len();
        if length <= CHUNK_BYTES {
            return Ok(bytes.into());
        }
        if length > RESPONSE_BYTES_MAX {
            let limit_mib = RESPONSE_BYTES_MAX >> 20;
            return Err(ApiError::bad_request(format!("the response exceeds {limit_mib} MiB; request less")));
        }
        let reservation = self.budget.reserve(user, length).ok_or_else(ApiError::busy)?;
        let (sender, chunks) = mpsc::channel(1);
        tokio::spawn(timeout(self.timeout, async move {
            let _held = reservation;
            // A copy, because a slice in the connection's buffer would keep the whole body alive.
            for chunk in bytes.chunks(CHUNK_BYTES) {
                if sender.send(Bytes::copy_from_slice(chunk)).await.is_err() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }));
        let next = |(mut chunks, left): (mpsc::Receiver<Bytes>, usize)| async move {
            match chunks.recv().await {
                Some(chunk) => {
                    let left = left - chunk.len();
                    Some((Ok(chunk), (chunks, left)))
                }
                None => (left > 0).then(|| (Err(io::Error::from(io::ErrorKind::TimedOut)), (chunks, 0))),
            }
        };
        Ok(Body::from_stream(stream::unfold((chunks, length), next)))
    }
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;

    use super::*;

    const LARGE: usize = 4 * CHUNK_BYTES;

    fn delivery(timeout: Duration) -> Delivery {
        Delivery { budget: Budget::new(LARGE), timeout }
    }

    #[tokio::test]
    async fn an_unread_body_keeps_out_large_responses_but_not_small_ones() {
        let delivery = delivery(DELIVERY_TIMEOUT);
        let bytes: Vec<u8> = (0..LARGE).map(|it| (it % 251) as u8).collect();
        let unread = delivery.body(bytes.clone()).unwrap();
        assert_eq!(delivery.body(vec![0; CHUNK_BYTES + 1]).unwrap_err().code, "busy");
        assert!(delivery.body(vec![0; CHUNK_BYTES]).is_ok());
        assert_eq!(to_bytes(unread, LARGE).await.unwrap(), bytes);
        assert!(delivery.body(bytes).is_ok());
    }

    #[tokio::test]
    async fn a_body_that_is_not_read_in_time_is_freed_and_fails() {
        let delivery = delivery(Duration::from_millis(1));
        let unread = delivery.body(vec![0; LARGE]).unwrap();
        let freeing = async {
            while delivery.budget.used() > 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        assert!(timeout(DELIVERY_TIMEOUT, freeing).await.is_ok());
        assert!(to_bytes(unread, LARGE).await.is_err());
    }
}

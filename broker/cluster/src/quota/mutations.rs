//! controller_mutation_rate: how many partitions one request may create or delete.

use protocol::error_code::ErrorCode;

use super::TokenBucket;

/// The client's remaining mutation quota during one request.
#[derive(Clone, Debug)]
pub struct Mutations {
    /// None: no limit.
    bucket: Option<TokenBucket>,
    /// Reject mutations once the quota is exhausted. Kafka: older clients that lack the error code are only
    /// throttled.
    is_strict: bool,
    throttle_time_ms: i64,
}

impl Mutations {
    pub fn unlimited() -> Self {
        Self { bucket: None, is_strict: false, throttle_time_ms: 0 }
    }

    /// `bucket` must already be refilled.
    pub fn limited(bucket: TokenBucket, is_strict: bool) -> Self {
        Self { bucket: Some(bucket), is_strict, throttle_time_ms: 0 }
    }

    /// The bucket after the request was decided.
    pub fn into_bucket(self) -> Option<TokenBucket> {
        self.bucket
    }

    /// How long the client must wait.
    pub fn throttle_time_ms(&self) -> i32 {
        i32::try_from(self.throttle_time_ms).unwrap_or(i32::MAX)
    }

    /// Kafka: a client whose quota is not exhausted may use any amount.
    pub(crate) fn take(&mut self, partitions: usize) -> Result<(), ErrorCode> {
        let Some(bucket) = &mut self.bucket else { return Ok(()) };
        if self.is_strict && bucket.debt_ms() > 0 {
            self.throttle_time_ms = bucket.debt_ms();
            return Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
        }
        bucket.take(partitions as f64);
        if !self.is_strict {
            self.throttle_time_ms = bucket.debt_ms();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::Window;
    use super::*;
    use crate::machine::Uptime;

    const WINDOW: Window = Window { samples: 11, sample_ms: 1000 };

    fn take(bucket: TokenBucket, is_strict: bool, partitions: usize) -> (bool, i32, TokenBucket) {
        let mut mutations = Mutations::limited(bucket, is_strict);
        let is_done = mutations.take(partitions).is_ok();
        (is_done, mutations.throttle_time_ms(), mutations.into_bucket().unwrap())
    }

    #[test]
    fn exhausted_quota_rejects_until_refilled() {
        let bucket = TokenBucket::new(2.0, WINDOW, Uptime(0));
        let (is_done, wait_ms, bucket) = take(bucket, true, 30);
        assert_eq!((is_done, wait_ms), (true, 0), "22 were left, and one request may take more");
        let (is_done, wait_ms, mut bucket) = take(bucket, true, 1);
        assert_eq!((is_done, wait_ms), (false, 4000));
        bucket.refill(2.0, WINDOW, Uptime(4000));
        let (is_done, wait_ms, bucket) = take(bucket, true, 1);
        assert_eq!((is_done, wait_ms), (true, 0));
        assert!(!bucket.is_full_at(WINDOW, Uptime(15_000)));
        assert!(bucket.is_full_at(WINDOW, Uptime(16_000)));
    }

    #[test]
    fn older_clients_are_throttled_but_not_rejected() {
        let (is_done, wait_ms, bucket) = take(TokenBucket::new(2.0, WINDOW, Uptime(0)), false, 30);
        assert_eq!((is_done, wait_ms), (true, 4000));
        let (is_done, wait_ms, _) = take(bucket, false, 2);
        assert_eq!((is_done, wait_ms), (true, 5000));
    }
}

//! Validates a batch whose codecs are too slow for a core.

use std::borrow::Cow;

use bytes::Bytes;
use protocol::records::compression::{DecompressError, Decompressor};
use protocol::records::produced::{BatchRejection, Rules, accept, only_batch};
use protocol::records::record::RecordError;
use reactor::offload::offload_to;
use reactor::{Pool, host};

/// Returns the batch as it is to be stored.
pub(super) async fn validate(records: &Bytes, version: i16, rules: Rules) -> Result<Bytes, BatchRejection> {
    let now_ms = host().wall_ms();
    let validation = |unpacked_bytes_max: usize| {
        let (records, rules) = (records.clone(), Rules { unpacked_bytes_max, ..rules });
        move || -> Result<Bytes, BatchRejection> {
            let batch = only_batch(&records, version)?;
            accept(batch, &rules, now_ms, &mut Decompressor::new()).map(|bytes| match bytes {
                Cow::Borrowed(unchanged) => records.slice_ref(unchanged),
                Cow::Owned(rewritten) => rewritten.into(),
            })
        }
    };
    let usual_bytes_max = records.len().saturating_mul(USUAL_EXPANSION_MAX).max(USUAL_BYTES_MIN);
    match offload_to(Pool::Validator, validation(usual_bytes_max.min(rules.unpacked_bytes_max))).await {
        Err(BatchRejection::Malformed(RecordError::Decompress(DecompressError::TooLarge { .. }))) => {
            offload_to(Pool::Worker, validation(rules.unpacked_bytes_max)).await
        }
        validated => validated,
    }
}

/// A batch that decompresses to more than both may take seconds. It goes to the workers, so that it does not
/// hold up the ordinary batches of other producers.
const USUAL_EXPANSION_MAX: usize = 64;
const USUAL_BYTES_MIN: usize = 1 << 20;

//! How much decompression and compression a core does itself. The rest goes to helper threads.

use protocol::records::batch::BatchView;
use protocol::records::compression::Codec;

use crate::partition::validation::Expansion;

/// The estimated cost of a produced batch's codecs.
#[derive(Clone, Copy)]
pub(super) struct CodecCost {
    /// Per KiB of uncompressed records.
    ns_per_kib: usize,
    /// The records' expected uncompressed size.
    unpacked_bytes: usize,
}

impl CodecCost {
    /// `None` if no codec is involved. `topic_codec` is the one that the topic enforces.
    #[inline]
    pub(super) fn of(
        batch: &BatchView<'_>,
        topic_codec: Option<Codec>,
        expansion: &Expansion,
    ) -> Option<Self> {
        let codec = batch.codec()?;
        if codec == Codec::None && topic_codec.is_none() {
            return None;
        }
        let recompression = topic_codec.filter(|it| *it != codec).map_or(0, |it| ns_per_kib(it).1);
        let ns_per_kib = ns_per_kib(codec).0 + recompression;
        (ns_per_kib > 0).then(|| Self { ns_per_kib, unpacked_bytes: expansion.expected_bytes(batch) })
    }

    /// The core gives up on a batch that decompresses to more.
    pub(super) fn inline_bytes_max(self) -> usize {
        (INLINE_NS_MAX / self.ns_per_kib) << 10
    }

    pub(super) fn may_fit_inline(self) -> bool {
        self.unpacked_bytes <= self.inline_bytes_max()
    }

    pub(super) fn expected_ns(self) -> u64 {
        (self.unpacked_bytes.div_ceil(1 << 10) * self.ns_per_kib) as u64
    }
}

/// Roughly, for text: to decompress, and to compress at the default level.
const fn ns_per_kib(codec: Codec) -> (usize, usize) {
    match codec {
        Codec::None => (0, 0),
        Codec::Gzip => (2300, 15_000),
        Codec::Zstd => (1000, 4000),
        Codec::Snappy | Codec::Lz4 => (500, 2000),
    }
}

/// A batch may start just before the task's time slice ends, and together they stay within 0.5 ms.
const INLINE_NS_MAX: usize = 300_000;

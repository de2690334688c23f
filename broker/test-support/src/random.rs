//! Seeded randomness for property and mutation tests.

/// SplitMix64.
pub struct Random(pub u64);

impl Random {
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    pub fn below(&mut self, end: usize) -> usize {
        (self.bits() % end as u64) as usize
    }

    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len())]
    }

    /// Returns a copy in which a short range is removed, overwritten or repeated elsewhere.
    pub fn mutate(&mut self, bytes: &[u8]) -> Vec<u8> {
        let (start, other) = (self.below(bytes.len() + 1), self.below(bytes.len() + 1));
        let end = bytes.len().min(start + 1 + self.below(12));
        match self.below(4) {
            0 => [&bytes[..start], &bytes[end..]].concat(),
            1 => [&bytes[..start], &[0xff; 12][..end - start], &bytes[end..]].concat(),
            2 => [&bytes[..start], &[self.bits() as u8], &bytes[end.min(start + 1)..]].concat(),
            _ => [&bytes[..other], &bytes[start..end], &bytes[other..]].concat(),
        }
    }
}

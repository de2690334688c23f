//! Seeded randomness for property and mutation tests.

pub struct Random(fastrand::Rng);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(fastrand::Rng::with_seed(seed))
    }

    pub fn bits(&mut self) -> u64 {
        self.0.u64(..)
    }

    pub fn below(&mut self, end: usize) -> usize {
        self.0.usize(..end)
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

//! Reproducible random corruption of encoded messages.

use bytes::Bytes;
use protocol::ids::Uuid;

/// A seeded random number generator.
pub struct Rng(fastrand::Rng);

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self(fastrand::Rng::with_seed(seed))
    }

    pub fn bits(&mut self) -> u64 {
        self.0.u64(..1 << 53)
    }

    pub fn below(&mut self, limit: usize) -> usize {
        (self.bits() % limit.max(1) as u64) as usize
    }
}

/// Random values for the fields of messages.
impl Rng {
    pub fn i32(&mut self) -> i32 {
        self.bits() as i32
    }

    pub fn i64(&mut self) -> i64 {
        self.bits() as i64 - (1 << 52)
    }

    pub fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }

    pub fn text(&mut self) -> String {
        // Sometimes long enough to need a multi-byte compact length.
        let longest = if self.one_in(20) { 300 } else { 12 };
        let len = self.below(longest);
        (0..len).map(|_| char::from(b'a' + self.below(26) as u8)).collect()
    }

    pub fn maybe<T>(&mut self, value: impl FnOnce(&mut Self) -> T) -> Option<T> {
        if self.one_in(3) { None } else { Some(value(self)) }
    }

    pub fn many<T>(&mut self, most: usize, mut one: impl FnMut(&mut Self) -> T) -> Vec<T> {
        let most = if self.one_in(50) { 150 } else { most };
        (0..self.below(most + 1)).map(|_| one(self)).collect()
    }

    pub fn uuid(&mut self) -> Uuid {
        Uuid::from_u64_pair(self.bits(), self.bits())
    }

    pub fn records(&mut self) -> Bytes {
        let longest = if self.one_in(10) { 20_000 } else { 100 };
        let len = self.below(longest);
        // Repeated, which is faster than drawing every byte.
        let period: Vec<u8> = (0..len.min(100)).map(|_| self.bits() as u8).collect();
        Bytes::from(period.repeat(len / 100 + 1)).slice(..len)
    }
}

/// Edge-case lengths that decoders tend to mishandle, in classic and compact encoding.
const EDGES: &[&[u8]] = &[
    &[0x7f, 0xff, 0xff, 0xff],
    &[0xff, 0xff, 0xff, 0xff],
    &[0xff, 0xff, 0xff, 0xfe],
    &[0x80, 0x00, 0x00, 0x00],
    &[0x00, 0x01, 0x00, 0x00],
    &[0xff, 0xff, 0xff, 0xff, 0x07],
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
    &[0x80, 0x80, 0x80, 0x80, 0x08],
    &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
    &[0xff, 0x7f],
    &[0x7f, 0xff],
    &[0xff, 0xff],
    &[0x00],
    &[0x01],
];

/// Applies one to four random mutations.
pub fn mutate(bytes: &mut Vec<u8>, rng: &mut Rng) {
    for _ in 0..1 + rng.below(4) {
        let at = rng.below(bytes.len());
        match rng.below(7) {
            _ if bytes.is_empty() => bytes.push(rng.bits() as u8),
            0 => bytes[at] ^= 1 << rng.below(8),
            1 => bytes[at] = rng.bits() as u8,
            2 => bytes.truncate(at),
            3 => bytes.insert(at, rng.bits() as u8),
            4 => drop(bytes.remove(at)),
            5 => {
                // Duplicate a range of the message.
                let end = (at + 1 + rng.below(16)).min(bytes.len());
                let stretch = bytes[at..end].to_vec();
                bytes.splice(at..at, stretch);
            }
            _ => {
                let edge = EDGES[rng.below(EDGES.len())];
                let end = (at + edge.len()).min(bytes.len());
                bytes.splice(at..end, edge.iter().copied());
            }
        }
    }
}

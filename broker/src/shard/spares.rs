//! A pool of vectors, for the short-lived allocations that every request needs.

use std::cell::RefCell;

/// Together with [`BYTES_MAX`], this bounds the pool's memory.
const VECTORS_MAX: usize = 64;
const BYTES_MAX: usize = 16 << 10;

/// A pool of empty vectors with capacity. A vector that is not returned is simply freed.
pub(crate) struct Spares<T>(RefCell<Vec<Vec<T>>>);

impl<T> Default for Spares<T> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<T> Spares<T> {
    pub(crate) fn take(&self) -> Vec<T> {
        self.0.borrow_mut().pop().unwrap_or_default()
    }

    pub(crate) fn give(&self, mut vector: Vec<T>) {
        vector.clear();
        let mut spares = self.0.borrow_mut();
        if spares.len() < VECTORS_MAX && (1..=BYTES_MAX).contains(&(vector.capacity() * size_of::<T>())) {
            spares.push(vector);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_and_small_vectors_are_kept_empty() {
        let spares = Spares::default();
        spares.give(vec![7_u8; BYTES_MAX + 1]);
        assert_eq!(spares.take().capacity(), 0);
        (0..2 * VECTORS_MAX).for_each(|_| spares.give(vec![7]));
        let kept = std::iter::repeat_with(|| spares.take()).take_while(|it| it.capacity() > 0);
        assert_eq!(kept.map(|it| it.len()).collect::<Vec<_>>(), [0; VECTORS_MAX]);
    }
}

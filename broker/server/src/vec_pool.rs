//! A pool of vectors, for the short-lived allocations that every request needs.

use std::cell::RefCell;

/// Together with [`BYTES_MAX`], this bounds the pool's memory.
const VECTORS_MAX: usize = 64;
const BYTES_MAX: usize = 16 << 10;

/// A pool of empty vectors with capacity. A vector that is not returned is simply freed.
pub(crate) struct VecPool<T>(RefCell<Vec<Vec<T>>>);

impl<T> Default for VecPool<T> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<T> VecPool<T> {
    pub(crate) fn take(&self) -> Vec<T> {
        self.0.borrow_mut().pop().unwrap_or_default()
    }

    pub(crate) fn put(&self, mut vector: Vec<T>) {
        vector.clear();
        let mut pool = self.0.borrow_mut();
        if pool.len() < VECTORS_MAX && (1..=BYTES_MAX).contains(&(vector.capacity() * size_of::<T>())) {
            pool.push(vector);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_keeps_a_bounded_number_of_small_empty_vectors() {
        let pool = VecPool::default();
        pool.put(vec![7_u8; BYTES_MAX + 1]);
        assert_eq!(pool.take().capacity(), 0);
        (0..2 * VECTORS_MAX).for_each(|_| pool.put(vec![7]));
        let kept = std::iter::repeat_with(|| pool.take()).take_while(|it| it.capacity() > 0);
        assert_eq!(kept.map(|it| it.len()).collect::<Vec<_>>(), [0; VECTORS_MAX]);
    }
}

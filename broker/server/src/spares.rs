//! Keeps the containers that every request needs for the next one, so that a request need not allocate them.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

const SPARE_BYTES_MAX: usize = 64 << 10;
const TOTAL_BYTES_MAX: usize = 1 << 20;

/// A container that keeps its memory when it is emptied.
pub(crate) trait Reusable: Default {
    fn clear(&mut self);
    fn memory_bytes(&self) -> usize;
}

/// Empty containers. One that is not returned is simply freed.
#[derive(Default)]
pub(crate) struct Spares<T> {
    /// With their sizes.
    spares: RefCell<Vec<(T, usize)>>,
    bytes: Cell<usize>,
}

impl<T: Reusable> Spares<T> {
    #[inline]
    pub(crate) fn take(&self) -> T {
        let Some((spare, bytes)) = self.spares.borrow_mut().pop() else { return T::default() };
        self.bytes.update(|it| it - bytes);
        spare
    }

    #[inline]
    pub(crate) fn put(&self, mut spare: T) {
        spare.clear();
        let bytes = spare.memory_bytes();
        if (1..=SPARE_BYTES_MAX).contains(&bytes) && self.bytes.get() + bytes <= TOTAL_BYTES_MAX {
            self.bytes.update(|it| it + bytes);
            self.spares.borrow_mut().push((spare, bytes));
        }
    }
}

impl<T> Reusable for Vec<T> {
    fn clear(&mut self) {
        Self::clear(self);
    }

    fn memory_bytes(&self) -> usize {
        self.capacity() * size_of::<T>()
    }
}

impl<T> Reusable for VecDeque<T> {
    fn clear(&mut self) {
        Self::clear(self);
    }

    fn memory_bytes(&self) -> usize {
        self.capacity() * size_of::<T>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spares_are_empty_and_their_memory_is_bounded() {
        let spares = Spares::default();
        spares.put(vec![7_u8; SPARE_BYTES_MAX + 1]);
        assert_eq!(spares.take().capacity(), 0);
        for _ in 0..2 {
            (0..100).for_each(|_| spares.put(vec![7; SPARE_BYTES_MAX]));
            let kept = std::iter::repeat_with(|| spares.take()).take_while(|it| it.capacity() > 0);
            assert_eq!(kept.map(|it| it.len()).collect::<Vec<_>>(), [0; TOTAL_BYTES_MAX / SPARE_BYTES_MAX]);
        }
    }
}

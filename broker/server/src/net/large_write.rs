//! Writes responses in pieces, so that copying and encrypting them stays within a task's budget.

use std::io;

use bytes::Bytes;
use reactor::{Conn, budget, host};
use storage::disk::Class;

/// Encrypting and sending this much takes about one budget.
const PIECE_BYTES: usize = 256 << 10;

/// A consumer that gets more than one piece at once is catching up, which is read work.
pub(super) async fn write(conn: &dyn Conn, mut parts: &mut [Bytes], is_consumer: bool) -> io::Result<()> {
    if parts.iter().map(Bytes::len).sum::<usize>() <= PIECE_BYTES {
        return conn.write(parts).await;
    }
    while !parts.is_empty() {
        if is_consumer {
            host().yield_as(Class::Read).await;
        } else {
            budget::yield_if_spent().await;
        }
        let (last, rest) = split_piece(parts);
        conn.write(&parts[..=last]).await?;
        let next = last + usize::from(rest.is_empty());
        parts[last] = rest;
        parts = &mut parts[next..];
    }
    Ok(())
}

/// Shortens the last part of the first piece. Returns its index, and its remainder.
fn split_piece(parts: &mut [Bytes]) -> (usize, Bytes) {
    let mut capacity = PIECE_BYTES;
    for (index, part) in parts.iter_mut().enumerate() {
        if part.len() >= capacity {
            return (index, part.split_off(capacity));
        }
        capacity -= part.len();
    }
    (parts.len() - 1, Bytes::new())
}

//! Writes responses in pieces, so that copying and encrypting them stays within a task's budget.

use std::io;

use bytes::Bytes;
use reactor::{budget, host};
use storage::disk::Class;

use crate::connections::Connection;
use crate::memory::Use;

/// Encrypting and sending this much takes about one budget.
const PIECE_BYTES: usize = 256 << 10;

/// A consumer that gets more than one piece at once is catching up, which is read work.
pub(super) async fn write(connection: &Connection, mut parts: &mut [Bytes], usage: Use) -> io::Result<()> {
    if parts.iter().map(Bytes::len).sum::<usize>() <= PIECE_BYTES {
        return write_piece(connection, parts, usage).await;
    }
    while !parts.is_empty() {
        if usage == Use::Fetch {
            host().yield_as(Class::Read).await;
        } else {
            budget::yield_if_spent().await;
        }
        let (last, rest) = split_piece(parts);
        write_piece(connection, &parts[..=last], usage).await?;
        let next = last + usize::from(rest.is_empty());
        parts[last] = rest;
        parts = &mut parts[next..];
    }
    Ok(())
}

async fn write_piece(connection: &Connection, parts: &[Bytes], usage: Use) -> io::Result<()> {
    connection.transfers.start_write(usage, host().now_ns());
    let written = connection.conn.write(parts).await;
    connection.transfers.end_write();
    written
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

//! What the kernel offers to shorten a packet's way from the network card to a core.

use std::io;

use io_uring::IoUring;
use io_uring::types::Napi;

use crate::sys;

/// How a network card delays the interrupt for a received packet, as `ethtool -c` shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Coalescing {
    pub rx_us: u32,
    /// Whether the driver raises the delay with the load.
    pub is_adaptive: bool,
}

/// Fails if the interface's driver has no such settings.
pub fn coalescing(interface: &str) -> io::Result<Coalescing> {
    const RX_COALESCE_USECS: usize = 1;
    const USE_ADAPTIVE_RX_COALESCE: usize = 10;
    let fields = sys::ethtool_coalesce(interface)?;
    Ok(Coalescing { rx_us: fields[RX_COALESCE_USECS], is_adaptive: fields[USE_ADAPTIVE_RX_COALESCE] != 0 })
}

/// Tests whether io_uring can poll receive queues, which needs Linux 6.9 with `CONFIG_NET_RX_BUSY_POLL`.
pub fn probe_napi() -> io::Result<()> {
    IoUring::new(1)?.submitter().register_napi(&mut Napi::new())
}

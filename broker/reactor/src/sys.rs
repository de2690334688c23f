//! The few system calls that no dependency wraps safely. This module, `buffers` and `ring` contain all of the
//! crate's `unsafe` code.
#![allow(unsafe_code)]

use std::fs::File;
use std::io::{self, IoSlice};
use std::net::TcpStream;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::thread::JoinHandleExt;
use std::thread::JoinHandle;

use bytes::{BufMut, Bytes, BytesMut};
use socket2::{Domain, SockRef, Socket, Type};

/// A request reads the clock several times. The checked arithmetic of `Instant` would double the cost, and in
/// a static executable `rustix` does not find the vDSO, and makes a system call.
#[inline]
pub(crate) fn monotonic_ns() -> u64 {
    let time = read_clock(libc::CLOCK_MONOTONIC);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

/// Milliseconds since the epoch.
pub(crate) fn wall_ms() -> i64 {
    let time = read_clock(libc::CLOCK_REALTIME);
    time.tv_sec * 1000 + time.tv_nsec / 1_000_000
}

#[inline]
fn read_clock(clock: libc::clockid_t) -> libc::timespec {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is writable. The call cannot fail for the clocks above.
    unsafe { libc::clock_gettime(clock, &raw mut time) };
    time
}

/// Starts to write a file's dirty pages to the device.
pub(crate) fn start_write_back(file: &File) -> io::Result<()> {
    sync_file_range(file, libc::SYNC_FILE_RANGE_WRITE)
}

/// Writes a file's dirty pages and waits for them. Unlike an fsync, it neither writes metadata nor flushes
/// the device.
pub(crate) fn write_back(file: &File) -> io::Result<()> {
    let waits = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    sync_file_range(file, libc::SYNC_FILE_RANGE_WRITE | waits)
}

fn sync_file_range(file: &File, flags: libc::c_uint) -> io::Result<()> {
    // SAFETY: the call takes only integers.
    let result = unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Whether the file is certainly open nowhere else, in any process. Only then does the kernel grant a write
/// lease.
pub(crate) fn is_only_opener(file: &File) -> bool {
    const F_SETSIG: libc::c_int = 10;
    // SAFETY: these commands take an integer.
    let set = |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) } == 0;
    // An open during the lease raises a signal. SIGURG is ignored, whereas the default would end the process.
    set(F_SETSIG, libc::SIGURG)
        && set(libc::F_SETLEASE, libc::F_WRLCK)
        && set(libc::F_SETLEASE, libc::F_UNLCK)
}

pub(crate) fn cpu_set(cpus: &[usize]) -> libc::cpu_set_t {
    // SAFETY: the set is an array of integers, and is empty if they are zero.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    for cpu in cpus.iter().filter(|cpu| **cpu < 8 * size_of::<libc::cpu_set_t>()) {
        // SAFETY: the bit is within the set.
        unsafe { libc::CPU_SET(*cpu, &mut set) };
    }
    set
}

/// Tries to set the affinity mask of a thread that has not exited.
pub(crate) fn move_thread(thread: &JoinHandle<()>, cpus: &[usize]) {
    let (thread, set) = (thread.as_pthread_t() as libc::pthread_t, cpu_set(cpus));
    // SAFETY: the handle keeps the thread's ID valid, and the set is read only during the call.
    unsafe { libc::pthread_setaffinity_np(thread, size_of_val(&set), &set) };
}

/// Returns the fields of a network interface's `struct ethtool_coalesce`. Needs no privileges.
pub(crate) fn ethtool_coalesce(interface: &str) -> io::Result<[u32; 23]> {
    const ETHTOOL_GCOALESCE: u32 = 0x0e;
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
    let mut fields = [0; 23];
    fields[0] = ETHTOOL_GCOALESCE;
    // SAFETY: the request consists of integers and a raw pointer, all of which may be zero.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name[..libc::IFNAMSIZ - 1].iter_mut().zip(interface.bytes()) {
        *to = from as libc::c_char;
    }
    request.ifr_ifru.ifru_data = fields.as_mut_ptr().cast();
    // SAFETY: the kernel accesses the request and one `ethtool_coalesce`, during the call.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCETHTOOL as _, &raw mut request) };
    if result == 0 { Ok(fields) } else { Err(io::Error::last_os_error()) }
}

/// Receives into the spare capacity of `into` without waiting.
pub(crate) fn receive(stream: &impl AsFd, into: &mut BytesMut) -> io::Result<usize> {
    let n = SockRef::from(stream).recv_with_flags(into.spare_capacity_mut(), libc::MSG_DONTWAIT)?;
    // SAFETY: the kernel has filled the first `n` bytes of the spare capacity.
    unsafe { into.advance_mut(n) };
    Ok(n)
}

/// Receives into a slice without waiting.
pub(crate) fn receive_slice(stream: &impl AsFd, into: &mut [u8]) -> io::Result<usize> {
    let flags = rustix::net::RecvFlags::DONTWAIT;
    Ok(rustix::net::recv(stream, into, flags)?.0)
}

/// A guard that raises `SO_RCVLOWAT`. While it is held, the socket is readable only when it has that many
/// bytes, is at end of stream, or its receive buffer is full.
pub(crate) struct LowWater<'a>(&'a TcpStream);

impl<'a> LowWater<'a> {
    pub(crate) fn set(stream: &'a TcpStream, bytes: usize) -> io::Result<Self> {
        set_low_water(stream, bytes.try_into().unwrap_or(libc::c_int::MAX))?;
        Ok(Self(stream))
    }
}

impl Drop for LowWater<'_> {
    fn drop(&mut self) {
        // If the mark cannot be reset, small requests would never be noticed, so close the connection.
        if set_low_water(self.0, 1).is_err() {
            crate::socket::shutdown(self.0);
        }
    }
}

fn set_low_water(stream: &TcpStream, bytes: libc::c_int) -> io::Result<()> {
    let (value, length) = ((&raw const bytes).cast(), size_of_val(&bytes) as libc::socklen_t);
    // SAFETY: the kernel reads one integer, during the call.
    let result =
        unsafe { libc::setsockopt(stream.as_raw_fd(), libc::SOL_SOCKET, libc::SO_RCVLOWAT, value, length) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Sends as much of the gather list as the socket accepts without blocking, starting at `cursor` and
/// advancing it.
pub(crate) fn send(stream: &impl AsFd, gather: &[Bytes], cursor: &mut Cursor) -> io::Result<usize> {
    let mut slices = [IoSlice::new(&[]); SLICES_MAX];
    let mut used = 0;
    for (index, part) in gather.iter().enumerate().skip(cursor.part) {
        let from = if index == cursor.part { cursor.byte } else { 0 };
        if part.len() > from {
            slices[used] = IoSlice::new(&part[from..]);
            used += 1;
        }
        if used == SLICES_MAX {
            break;
        }
    }
    if used == 0 {
        cursor.part = gather.len();
        return Ok(0);
    }
    let sent = send_slices(stream, &slices[..used])?;
    cursor.advance(gather, sent);
    Ok(sent)
}

/// Sends as much as the socket accepts without blocking.
pub(crate) fn send_slices(stream: &impl AsFd, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    SockRef::from(stream).send_vectored_with_flags(slices, SEND_FLAGS)
}

/// How far a gather list has been sent.
#[derive(Debug, Default)]
pub(crate) struct Cursor {
    part: usize,
    byte: usize,
}

impl Cursor {
    pub(crate) fn is_done(&self, gather: &[Bytes]) -> bool {
        self.part >= gather.len()
    }

    pub(crate) fn advance(&mut self, gather: &[Bytes], mut sent: usize) {
        while let Some(part) = gather.get(self.part) {
            let remaining = part.len() - self.byte;
            if sent < remaining {
                self.byte += sent;
                return;
            }
            sent -= remaining;
            self.part += 1;
            self.byte = 0;
        }
    }
}

/// Maximum slices per system call: enough for a full pipeline of responses. The kernel's limit is 1024.
pub(crate) const SLICES_MAX: usize = 256;
pub(crate) const SEND_FLAGS: libc::c_int = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;

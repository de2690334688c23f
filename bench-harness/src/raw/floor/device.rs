//! Direct writes and fsyncs through one io_uring, to unlinked temporary files.
#![allow(unsafe_code, reason = "the kernel reads from buffers that outlive the call; see the proof there")]

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use io_uring::{IoUring, opcode, types};
use rustix::fs::{FallocateFlags, fallocate, syncfs};

use super::operation::{Counts, Operation, WRITE_BYTES_MAX};
use crate::clock::{self, NS_PER_S};
use crate::load::raise_open_file_limit;
use crate::random;
use crate::raw::aligned::Aligned;

pub(super) struct Device {
    // Order: the ring is dropped before the buffers that it reads from.
    ring: IoUring,
    slots: Vec<Slot>,
    pub(super) files: Vec<File>,
    counts: Counts,
}

struct Slot {
    buffer: Aligned,
    in_flight: Option<InFlight>,
}

struct InFlight {
    bytes: u64,
    fsyncs: bool,
    deadline_ns: i64,
}

const OPERATION_TIMEOUT_S: i64 = 60;
/// File descriptors that the rest of the program may hold.
const SPARE_FILE_DESCRIPTORS: u64 = 256;

impl Device {
    pub(super) fn new(slots: usize) -> io::Result<Self> {
        let ring = IoUring::new(slots as u32).map_err(|error| {
            io::Error::other(format!(
                "io_uring is not available ({error}); allow it with the sysctl kernel.io_uring_disabled=0, or in \
                 the container's seccomp profile"
            ))
        })?;
        if !ring.params().is_feature_ext_arg() {
            return Err(io::Error::other("io_uring cannot wait with a timeout; use Linux 5.11 or newer"));
        }
        let slot = |seed: usize| {
            let mut buffer = Aligned::new(WRITE_BYTES_MAX as usize);
            buffer.fill(seed as u64);
            Slot { buffer, in_flight: None }
        };
        Ok(Self { ring, slots: (0..slots).map(slot).collect(), files: Vec::new(), counts: Counts::default() })
    }

    /// Adds files whose space is allocated but was never written, as a broker's segments are.
    pub(super) fn create_files(&mut self, directory: &Path, count: u32, bytes: u64) -> io::Result<()> {
        raise_open_file_limit(u64::from(count) + SPARE_FILE_DESCRIPTORS).map_err(io::Error::other)?;
        for _ in 0..count {
            self.files.push(create(directory, bytes)?);
        }
        Ok(syncfs(File::open(directory)?)?)
    }

    /// Adds a prewritten file, like a reused commit log, so that its fsyncs write no metadata.
    pub(super) fn create_written_file(&mut self, directory: &Path, bytes: u64) -> io::Result<()> {
        let file = create(directory, bytes)?;
        for offset in (0..bytes).step_by(WRITE_BYTES_MAX as usize) {
            file.write_all_at(self.slots[0].buffer.bytes(), offset)?;
        }
        file.sync_all()?;
        self.files.push(file);
        Ok(())
    }

    /// The counts of completed operations.
    pub(super) fn counts(&self) -> Counts {
        self.counts
    }

    pub(super) fn is_idle(&self) -> bool {
        self.slots.iter().all(|slot| slot.in_flight.is_none())
    }

    /// Queues an operation, which starts with the next `wait`.
    pub(super) fn submit(&mut self, operation: &Operation) -> io::Result<()> {
        let (Operation::Write { slot: index, file, .. } | Operation::Fsync { slot: index, file }) = operation;
        let (slot, fd) = (&mut self.slots[*index], types::Fd(self.files[*file].as_raw_fd()));
        assert!(slot.in_flight.is_none(), "a slot has one operation at a time");
        let (entry, bytes, fsyncs) = match operation {
            Operation::Write { base, records, fsync, .. } => {
                let blocks = records.blocks();
                let buffer = &mut slot.buffer.bytes_mut()[..(blocks.end - blocks.start) as usize];
                records.stamp(buffer);
                let write = opcode::Write::new(fd, buffer.as_ptr(), buffer.len() as u32)
                    .offset(base + blocks.start)
                    .rw_flags(if *fsync { libc::RWF_DSYNC } else { 0 });
                (write.build(), buffer.len() as u64, *fsync)
            }
            Operation::Fsync { .. } => {
                (opcode::Fsync::new(fd).flags(types::FsyncFlags::DATASYNC).build(), 0, true)
            }
        };
        let deadline_ns = clock::now_ns() + OPERATION_TIMEOUT_S * NS_PER_S;
        slot.in_flight = Some(InFlight { bytes, fsyncs, deadline_ns });
        // SAFETY: the buffer and the file live as long as the ring, and the buffer is not changed before the
        // slot's operation completes.
        unsafe { self.ring.submission().push(&entry.user_data(*index as u64)) }.map_err(io::Error::other)
    }

    /// Waits for a completion or the timeout, and adds the slots whose operations have completed.
    pub(super) fn wait(&mut self, timeout_ns: i64, completed: &mut Vec<usize>) -> io::Result<()> {
        let timeout = types::Timespec::from(Duration::from_nanos(timeout_ns as u64));
        match self.ring.submitter().submit_with_args(1, &types::SubmitArgs::new().timespec(&timeout)) {
            Err(error) if !matches!(error.raw_os_error(), Some(libc::ETIME | libc::EINTR)) => {
                return Err(error);
            }
            _ => {}
        }
        for completion in self.ring.completion() {
            let index = completion.user_data() as usize;
            let InFlight { bytes, fsyncs, .. } =
                self.slots[index].in_flight.take().expect("a completed slot has an operation in flight");
            let result = completion.result();
            let written = u64::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result))?;
            if written != bytes {
                return Err(io::Error::other(format!("only {written} of {bytes} bytes were written")));
            }
            self.counts.writes += u64::from(bytes > 0);
            self.counts.written_bytes += bytes;
            self.counts.fsyncs += u64::from(fsyncs);
            completed.push(index);
        }
        let now_ns = clock::now_ns();
        if self.slots.iter().filter_map(|slot| slot.in_flight.as_ref()).any(|it| it.deadline_ns < now_ns) {
            return Err(io::Error::other(format!("the disk did not respond within {OPERATION_TIMEOUT_S} s")));
        }
        Ok(())
    }
}

fn create(directory: &Path, bytes: u64) -> io::Result<File> {
    let path = directory.join(format!("millstream-bench-{}.probe", random::new_id()));
    let mut options = OpenOptions::new();
    let opened = options.read(true).write(true).create_new(true).custom_flags(libc::O_DIRECT).open(&path);
    // Remove the file even if opening failed, because a file system that rejects direct I/O has already
    // created it.
    let removed = fs::remove_file(&path);
    let file = opened
        .map_err(|error| io::Error::other(format!("failed to create a file for direct I/O: {error}")))?;
    removed?;
    fallocate(&file, FallocateFlags::empty(), 0, bytes)
        .map_err(|error| io::Error::other(format!("failed to allocate {bytes} bytes: {error}")))?;
    Ok(file)
}

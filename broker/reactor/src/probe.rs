//! Checks whether io_uring is available and, if not, explains why in terms an operator can act on.
//!
//! This check runs first, because glommio panics or exits the process if io_uring is unavailable.

use std::fmt;
use std::fs;
use std::io;

use io_uring::{IoUring, Probe, opcode};

use crate::limits::{Memlock, raise_memlock};
use crate::{procfs, ring};

/// The reason why the io_uring runtime cannot run on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeError {
    /// The sysctl `kernel.io_uring_disabled` is 1 (privileged processes only) or 2 (disabled for all).
    Sysctl(u32),
    /// A seccomp filter blocks the system call, which is the default in container runtimes.
    Seccomp,
    /// A security module denies access, or the cause is not visible to this process.
    Forbidden,
    /// The kernel has no io_uring at all.
    NoSystemCall,
    /// The kernel lacks required io_uring operations.
    NoOperations(Vec<&'static str>),
    /// `RLIMIT_MEMLOCK` is too low. All values are in bytes.
    Memlock {
        soft: u64,
        hard: u64,
        needed: u64,
    },
    /// There were not enough descriptors or memory to create a ring.
    Exhausted(i32),
    /// A single ring works, but starting the whole runtime failed.
    Start(String),
    Other(i32),
}

impl fmt::Display for ProbeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sysctl(1) => f.write_str(
                "io_uring is for privileged processes only (sysctl kernel.io_uring_disabled = 1): set it to 0, \
                 or add this user's group to kernel.io_uring_group",
            ),
            Self::Sysctl(value) => write!(
                f,
                "io_uring is switched off (sysctl kernel.io_uring_disabled = {value}): set it to 0"
            ),
            Self::Seccomp => f.write_str(
                "a seccomp filter forbids io_uring, as container runtimes do by default: run the container \
                 with a profile that allows io_uring_setup, io_uring_enter and io_uring_register \
                 (with Docker: --security-opt seccomp=<profile>, or =unconfined to try)",
            ),
            Self::Forbidden => f.write_str(
                "the kernel forbids io_uring to this process: look for a security module's policy \
                 (SELinux, AppArmor) or a sandbox such as gVisor",
            ),
            Self::NoSystemCall => {
                f.write_str("this kernel has no io_uring: it needs Linux 5.19 or newer with CONFIG_IO_URING")
            }
            Self::NoOperations(names) => write!(
                f,
                "this kernel's io_uring cannot do {}: Linux 5.19 or newer is needed",
                names.join(", ")
            ),
            Self::Memlock { soft, hard, needed } => write!(
                f,
                "only {} KiB of memory may be locked (hard limit {} KiB), {} KiB are needed: raise it with \
                 `ulimit -l`, LimitMEMLOCK= in the systemd unit, or --ulimit memlock= for a container",
                soft >> 10,
                hard >> 10,
                needed >> 10
            ),
            Self::Exhausted(errno) => write!(
                f,
                "no resources are left for an io_uring ({}): raise the limits on locked memory (`ulimit -l`) and \
                 open files (`ulimit -n`), of which this user's other processes may use a part",
                io::Error::from_raw_os_error(*errno)
            ),
            Self::Start(reason) => write!(
                f,
                "io_uring is available, but a core cannot be started on it ({reason}): raise the limits on \
                 locked memory (`ulimit -l`) and open files (`ulimit -n`)"
            ),
            Self::Other(errno) => {
                write!(f, "io_uring cannot be set up: {}", io::Error::from_raw_os_error(*errno))
            }
        }
    }
}

impl std::error::Error for ProbeError {}

/// The optional io_uring features that this kernel supports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RingFeatures {
    /// Completions wait for the core's next system call instead of interrupting it
    /// (`IORING_SETUP_COOP_TASKRUN`, Linux 5.19).
    pub cooperative: bool,
    /// A ring can be restricted to one submitting thread (`IORING_SETUP_SINGLE_ISSUER`, Linux 6.0).
    pub single_issuer: bool,
    /// Memory for direct I/O can be registered.
    pub registered_memory: bool,
}

/// Tests io_uring as a runtime with `cores` cores would use it. Also raises the memlock limit as far as
/// permitted.
pub fn io_uring(cores: usize) -> Result<RingFeatures, ProbeError> {
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    check_memlock(raise_memlock(), cores, counts_rings(&release))?;
    let ring =
        IoUring::new(8).map_err(|error| diagnose(error.raw_os_error().unwrap_or(0), sysctl(), seccomp()))?;
    let mut probe = Probe::new();
    let missing = match ring.submitter().register_probe(&mut probe) {
        Ok(()) => missing(|code| probe.is_supported(code)),
        // The kernel is older than 5.6, which added `IORING_REGISTER_PROBE`.
        Err(_) => missing(|_| false),
    };
    if !missing.is_empty() {
        return Err(ProbeError::NoOperations(missing));
    }
    // Some required features have no opcode to probe for, so try them out.
    match ring::probe_sleep() {
        Ok(None) => {}
        Ok(Some(feature)) => return Err(ProbeError::NoOperations(vec![feature])),
        Err(error) => return Err(diagnose(error.raw_os_error().unwrap_or(0), sysctl(), seccomp())),
    }
    Ok(RingFeatures {
        cooperative: supports_flags(|builder| builder.setup_coop_taskrun().setup_taskrun_flag()),
        single_issuer: supports_flags(|builder| builder.setup_single_issuer()),
        registered_memory: ring.submitter().register_buffers_sparse(1).is_ok(),
    })
}

fn supports_flags(flags: impl FnOnce(&mut io_uring::Builder) -> &mut io_uring::Builder) -> bool {
    let result = flags(&mut IoUring::builder()).build(8);
    !result.is_err_and(|error| error.raw_os_error() == Some(libc::EINVAL))
}

/// Determines why `io_uring_setup` failed with `errno`.
fn diagnose(errno: i32, sysctl: Option<u32>, seccomp: bool) -> ProbeError {
    match (errno, sysctl) {
        (libc::EPERM | libc::EACCES, Some(value)) if value > 0 => ProbeError::Sysctl(value),
        (libc::EPERM | libc::EACCES, _) if seccomp => ProbeError::Seccomp,
        (libc::EPERM | libc::EACCES, _) => ProbeError::Forbidden,
        // Some seccomp filters return `ENOSYS`, as if the system call did not exist.
        (libc::ENOSYS, _) if seccomp => ProbeError::Seccomp,
        (libc::ENOSYS, _) => ProbeError::NoSystemCall,
        (libc::EMFILE | libc::ENFILE | libc::ENOMEM, _) => ProbeError::Exhausted(errno),
        _ => ProbeError::Other(errno),
    }
}

/// Checks that the memlock limit is sufficient. `counts_rings` is whether the kernel counts the rings
/// themselves as locked memory.
fn check_memlock(memlock: Memlock, cores: usize, counts_rings: bool) -> Result<(), ProbeError> {
    let Memlock { soft, hard, exempt } = memlock;
    let rings = if counts_rings && !exempt { cores as u64 * MEMLOCK_BYTES_PER_CORE } else { 0 };
    let needed = (rings + MEMLOCK_BYTES_ONCE).max(MEMLOCK_BYTES_MIN);
    if soft < needed { Err(ProbeError::Memlock { soft, hard, needed }) } else { Ok(()) }
}

/// Whether the kernel counts rings as locked memory, as those before 5.12 and from 6.14 on do.
fn counts_rings(release: &str) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse::<u32>());
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => (major, minor) < (5, 12) || (major, minor) >= (6, 14),
        _ => true,
    }
}

/// Returns the names of required opcodes that are unsupported. glommio exits the process if any but the last
/// two is missing.
fn missing(is_supported: impl Fn(u8) -> bool) -> Vec<&'static str> {
    let needed = [
        ("NOP", opcode::Nop::CODE),
        ("READV", opcode::Readv::CODE),
        ("WRITEV", opcode::Writev::CODE),
        ("FSYNC", opcode::Fsync::CODE),
        ("READ_FIXED", opcode::ReadFixed::CODE),
        ("WRITE_FIXED", opcode::WriteFixed::CODE),
        ("POLL_ADD", opcode::PollAdd::CODE),
        ("POLL_REMOVE", opcode::PollRemove::CODE),
        ("SENDMSG", opcode::SendMsg::CODE),
        ("RECVMSG", opcode::RecvMsg::CODE),
        ("TIMEOUT", opcode::Timeout::CODE),
        ("TIMEOUT_REMOVE", opcode::TimeoutRemove::CODE),
        ("ACCEPT", opcode::Accept::CODE),
        ("LINK_TIMEOUT", opcode::LinkTimeout::CODE),
        ("CONNECT", opcode::Connect::CODE),
        ("FALLOCATE", opcode::Fallocate::CODE),
        ("OPENAT", opcode::OpenAt::CODE),
        ("CLOSE", opcode::Close::CODE),
        ("STATX", opcode::Statx::CODE),
        ("READ", opcode::Read::CODE),
        ("WRITE", opcode::Write::CODE),
        ("SEND", opcode::Send::CODE),
        ("RECV", opcode::Recv::CODE),
        ("ASYNC_CANCEL", opcode::AsyncCancel::CODE),
    ];
    needed.into_iter().filter(|(_, code)| !is_supported(*code)).map(|(name, _)| name).collect()
}

fn sysctl() -> Option<u32> {
    fs::read_to_string("/proc/sys/kernel/io_uring_disabled").ok()?.trim().parse().ok()
}

/// Whether a seccomp filter applies to this thread.
fn seccomp() -> bool {
    let status = fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    procfs::field(&status, "Seccomp:") == Some("2")
}

/// The limit that glommio requires, whether or not it uses the memory.
const MEMLOCK_BYTES_MIN: u64 = 512 << 10;
/// Memory for a core's rings: ours and glommio's three.
const MEMLOCK_BYTES_PER_CORE: u64 = 64 << 10;
/// Memory that glommio registers during a core's setup. Counted once, since cores are set up one at a time.
const MEMLOCK_BYTES_ONCE: u64 = 256 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the diagnosis, and that its message names the remedy.
    fn check(errno: i32, sysctl: Option<u32>, seccomp: bool, expected: ProbeError, remedy: &str) {
        let diagnosis = diagnose(errno, sysctl, seccomp);
        assert_eq!(diagnosis, expected);
        assert!(diagnosis.to_string().contains(remedy), "{diagnosis}");
    }

    #[test]
    fn each_failure_has_its_own_remedy() {
        check(libc::EPERM, Some(2), false, ProbeError::Sysctl(2), "io_uring_disabled = 2): set it to 0");
        check(libc::EPERM, Some(1), true, ProbeError::Sysctl(1), "kernel.io_uring_group");
        check(libc::EPERM, Some(0), true, ProbeError::Seccomp, "--security-opt seccomp=");
        check(libc::ENOSYS, None, true, ProbeError::Seccomp, "seccomp");
        check(libc::EPERM, None, false, ProbeError::Forbidden, "SELinux");
        check(libc::EACCES, Some(0), false, ProbeError::Forbidden, "AppArmor");
        check(libc::ENOSYS, None, false, ProbeError::NoSystemCall, "Linux 5.19");
        check(libc::EMFILE, Some(0), false, ProbeError::Exhausted(libc::EMFILE), "ulimit -n");
        check(libc::ENOMEM, Some(0), false, ProbeError::Exhausted(libc::ENOMEM), "ulimit -l");
        check(libc::EINVAL, Some(0), false, ProbeError::Other(libc::EINVAL), "Invalid argument");
    }

    #[test]
    fn low_memlock_error_reports_the_limit() {
        let check = |kib: u64, exempt, cores, counts, needed: Option<u64>| {
            let memlock = Memlock { soft: kib << 10, hard: kib << 10, exempt };
            let obstacle = needed.map(|needed| ProbeError::Memlock {
                soft: kib << 10,
                hard: kib << 10,
                needed: needed << 10,
            });
            assert_eq!(check_memlock(memlock, cores, counts).err(), obstacle);
            obstacle.map_or_else(String::new, |obstacle| obstacle.to_string())
        };
        let message = check(64, false, 1, false, Some(512));
        assert!(message.contains("only 64 KiB") && message.contains("512 KiB are needed"), "{message}");
        assert!(message.contains("LimitMEMLOCK"), "{message}");
        check(64, true, 1, true, Some(512));
        check(512, false, 1, true, None);
        check(512, false, 4, true, None);
        check(512, false, 8, true, Some(768));
        check(512, false, 64, false, None);
        check(512, true, 64, true, None);
        check(8192, false, 124, true, None);
        check(8192, false, 128, true, Some(8448));
    }

    #[test]
    fn kernels_that_count_rings_as_locked_memory_are_known() {
        assert!(counts_rings("6.18.44-fc-v669") && counts_rings("6.14.0") && counts_rings("7.0"));
        assert!(!counts_rings("6.13.12-1-amd64") && !counts_rings("5.15.0-113-generic"));
        assert!(counts_rings("5.10.0") && counts_rings("odd"));
    }

    #[test]
    fn missing_operations_are_named() {
        let old = missing(|code| code != opcode::Send::CODE && code != opcode::AsyncCancel::CODE);
        assert_eq!(old, ["SEND", "ASYNC_CANCEL"]);
        let message = ProbeError::NoOperations(old).to_string();
        assert!(message.contains("cannot do SEND, ASYNC_CANCEL"), "{message}");
        assert!(missing(|_| true).is_empty());
    }
}

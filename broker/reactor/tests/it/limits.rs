//! Tests startup under limits that real environments impose. Each case runs in a child process, since the
//! limits cannot be undone.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use reactor::probe::{ProbeError, io_uring};
use reactor::runtime::{Main, allowed_cpus};
use reactor::{Environment, Kind, Pin, Plan, Pool, host, start};
use rustix::process::{Resource, Rlimit, setrlimit};
use rustix::thread::{CapabilitySet, CpuSet, capabilities, sched_setaffinity, set_capabilities};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
    apply_filter,
};
use storage::disk::{Class, Mode, Sync};
use test_support::prerequisites::skip;
use test_support::test_dir::TestDir;

use super::{disk, in_own_process, kinds};

/// Runs a runtime that writes durably and reads back on every core. Returns the detected environment.
fn smoke_test(kind: Kind, cores: usize) -> Environment {
    let dir = TestDir::new("reactor");
    let plan = Plan { kind, pin: Pin::Off, ..Plan::new(cores, vec![dir.path().to_owned()]) };
    let main: Main = Arc::new(|| {
        Box::pin(async {
            let name = format!("log-{}", host().core());
            let file = disk().open(&name, Mode::DirectCreate).await.unwrap();
            let mut data = disk().buffer(8192);
            data.set_len(8192);
            data.as_mut().fill(7);
            file.write_at(0, data.freeze(), Sync::Durable, Class::Append).await.unwrap();
            assert_eq!(file.read_at(5000, 100, Class::Read).await.unwrap(), Bytes::from(vec![7; 100]));
            let listener = host().listen("127.0.0.1:0".parse().unwrap(), 1).unwrap();
            host().connect(listener.local()).await.unwrap();
            listener.accept().await.unwrap();
        })
    });
    let runtime = start(plan, main).unwrap();
    let environment = runtime.environment().clone();
    runtime.join().unwrap();
    println!("{environment}{:?}", environment.warnings());
    environment
}

#[test]
fn io_uring_is_denied() {
    in_own_process(|| {
        let denied = [libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register];
        deny_syscalls(denied.map(|call| (call, Vec::new())), libc::EPERM);

        assert_eq!(io_uring(1), Err(ProbeError::Seccomp));
        let environment = smoke_test(Kind::Auto, 2);
        assert_eq!(environment.kind, Kind::Portable);
        assert!(environment.warnings()[0].contains("seccomp"));
        let plan = Plan { kind: Kind::Ring, ..Plan::new(1, Vec::new()) };
        let error = start(plan, Arc::new(|| unreachable!("the runtime must not start"))).err().unwrap();
        assert_eq!(error.kind(), ErrorKind::Unsupported);
        assert!(error.to_string().contains("--security-opt"), "{error}");
    });
}

/// Installs a seccomp filter for this thread and those it spawns. The given system calls fail with `errno`:
/// always, or if they match one of their rules.
fn deny_syscalls<const N: usize>(calls: [(i64, Vec<SeccompRule>); N], errno: i32) {
    let action = SeccompAction::Errno(errno as u32);
    let target = std::env::consts::ARCH.try_into().unwrap();
    let filter = SeccompFilter::new(BTreeMap::from(calls), SeccompAction::Allow, action, target).unwrap();
    apply_filter(&BpfProgram::try_from(filter).unwrap()).unwrap();
}

/// Matches calls in which the low 32 bits of an argument, after masking, equal `value`.
fn arg_matches(argument: u8, mask: u64, value: u64) -> Vec<SeccompRule> {
    let operator = SeccompCmpOp::MaskedEq(mask);
    let condition = SeccompCondition::new(argument, SeccompCmpArgLen::Dword, operator, value).unwrap();
    vec![SeccompRule::new(vec![condition]).unwrap()]
}

/// Simulates Linux 5.10, which lacks `IORING_ENTER_EXT_ARG`.
#[test]
fn io_uring_lacks_ext_arg() {
    in_own_process(|| {
        const EXT_ARG: u64 = 8;
        deny_syscalls([(libc::SYS_io_uring_enter, arg_matches(3, EXT_ARG, EXT_ARG))], libc::EINVAL);
        if io_uring(1) == Err(ProbeError::NoOperations(vec!["EXT_ARG"])) {
            assert_eq!(smoke_test(Kind::Auto, 2).kind, Kind::Portable);
        } else {
            assert_eq!(kinds(), [Kind::Portable]);
        }
    });
}

/// Simulates other processes having exhausted the user's or container's thread limit.
#[test]
fn no_thread_can_be_started() {
    in_own_process(|| {
        let main: Main = Arc::new(|| {
            Box::pin(async {
                deny_syscalls([(libc::SYS_clone, Vec::new()), (libc::SYS_clone3, Vec::new())], libc::EAGAIN);
                assert!(std::thread::Builder::new().spawn(|| {}).is_err());
                host().offload_to(Pool::Worker, Box::new(|| {})).await;
                let (one, other) = (disk(), disk());
                let both = futures_lite::future::zip(
                    one.open("one", Mode::DirectCreate),
                    other.open("other", Mode::BufferedCreate),
                );
                let (one, other) = both.await;
                one.unwrap();
                other.unwrap();
            })
        });
        for kind in kinds() {
            let dir = TestDir::new("reactor");
            let plan = Plan { kind, pin: Pin::Off, ..Plan::new(1, vec![dir.path().to_owned()]) };
            start(plan, main.clone()).unwrap().join().unwrap();
        }
    });
}

#[test]
fn there_is_no_ipv6() {
    in_own_process(|| {
        check_wildcard_listener("127.0.0.1", libc::AF_INET6);
    });
}

#[test]
fn there_is_no_ipv4() {
    in_own_process(|| {
        if std::net::TcpListener::bind("[::1]:0").is_err() {
            return skip("this host has no IPv6 either");
        }
        check_wildcard_listener("::1", libc::AF_INET);
    });
}

/// Checks that a wildcard listener opens when one address family is missing, and is reachable through the
/// other.
fn check_wildcard_listener(address: &'static str, missing: i32) {
    deny_syscalls(
        [(libc::SYS_socket, arg_matches(0, u64::from(u32::MAX), missing as u64))],
        libc::EAFNOSUPPORT,
    );
    let main: Main = Arc::new(move || {
        Box::pin(async move {
            let listener = host().listen("[::]:0".parse().unwrap(), 1).unwrap();
            let target = SocketAddr::new(address.parse().unwrap(), listener.local().port());
            host().connect(target).await.unwrap();
            assert_eq!(listener.accept().await.unwrap().local, target);
        })
    });
    for kind in kinds() {
        let plan = Plan { kind, pin: Pin::Off, ..Plan::new(1, Vec::new()) };
        start(plan, main.clone()).unwrap().join().unwrap();
    }
}

/// The soft limit is raised to the hard limit, which files and connections share.
#[test]
fn few_files_may_be_open() {
    in_own_process(|| {
        setrlimit(Resource::Nofile, Rlimit { current: Some(64), maximum: Some(400) }).unwrap();
        let main: Main = Arc::new(|| {
            Box::pin(async {
                let connections_max = host().connections_max();
                assert!((200..400).contains(&connections_max), "{connections_max}");
                let mut files = Vec::new();
                for number in 0..100 {
                    files.push(disk().open(&number.to_string(), Mode::DirectCreate).await.unwrap());
                }
                assert!(host().connections_max() <= connections_max - 100);
                drop(files);
                assert_eq!(host().connections_max(), connections_max);
            })
        });
        for kind in kinds() {
            let dir = TestDir::new("reactor");
            let plan = Plan { kind, pin: Pin::Off, ..Plan::new(1, vec![dir.path().to_owned()]) };
            let runtime = start(plan, main.clone()).unwrap();
            assert_eq!(runtime.environment().open_files, 400);
            runtime.join().unwrap();
        }
    });
}

/// Limits locked memory as for an unprivileged user.
fn limit_memlock(bytes: u64) {
    let mut sets = capabilities(None).unwrap();
    sets.effective.remove(CapabilitySet::IPC_LOCK);
    sets.permitted.remove(CapabilitySet::IPC_LOCK);
    set_capabilities(None, sets).unwrap();
    setrlimit(Resource::Memlock, Rlimit { current: Some(bytes), maximum: Some(bytes) }).unwrap();
}

#[test]
fn little_memory_may_be_locked() {
    in_own_process(|| {
        let has_rings = kinds().contains(&Kind::Ring);
        limit_memlock(64 << 10);
        if has_rings {
            let (soft, hard, needed) = (64 << 10, 64 << 10, 512 << 10);
            assert_eq!(io_uring(1), Err(ProbeError::Memlock { soft, hard, needed }));
        }
        assert_eq!(smoke_test(Kind::Auto, 2).kind, Kind::Portable);
    });
}

#[test]
fn just_enough_memory() {
    in_own_process(|| {
        limit_memlock(512 << 10);
        // The runtime raises the soft limit itself.
        setrlimit(Resource::Memlock, Rlimit { current: Some(4096), maximum: Some(512 << 10) }).unwrap();
        let environment = smoke_test(Kind::Auto, 4);
        assert_eq!(environment.memlock.soft, 512 << 10);
        // The limit suffices for four cores' rings, unless this user's other processes use some of it; the
        // runtime then warns.
        let is_explained = || environment.warnings()[0].contains("ulimit -l") || kinds() == [Kind::Portable];
        assert!(environment.kind == Kind::Ring || is_explained(), "{:?}", environment.warnings());
    });
}

#[test]
fn too_few_descriptors_for_the_rings() {
    in_own_process(|| {
        let start_runtime = |kind| {
            let dir = TestDir::new("reactor");
            let plan = Plan { kind, pin: Pin::Off, ..Plan::new(12, vec![dir.path().to_owned()]) };
            start(plan, Arc::new(|| Box::pin(async {})))
        };
        setrlimit(Resource::Nofile, Rlimit { current: Some(72), maximum: Some(72) }).unwrap();
        if kinds().contains(&Kind::Ring) {
            assert!(start_runtime(Kind::Ring).is_err());
        }
        let runtime = start_runtime(Kind::Auto).unwrap();
        assert_eq!(runtime.environment().kind, Kind::Portable);
        println!("{:?}", runtime.environment().warnings());
        runtime.join().unwrap();
    });
}

#[test]
fn one_cpu() {
    in_own_process(|| {
        let allowed = allowed_cpus().unwrap().cpus;
        let mut set = CpuSet::new();
        set.set(allowed[0]);
        sched_setaffinity(None, &set).unwrap();
        let allowed = allowed_cpus().unwrap();
        assert_eq!((allowed.cores(), allowed.cpus.len()), (1, 1));
        for kind in kinds() {
            smoke_test(kind, 1);
            let crowded = smoke_test(kind, 2);
            assert!(crowded.warnings().iter().any(|warning| warning.contains("compete for CPU time")));
        }
    });
}

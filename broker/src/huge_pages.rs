//! Refuses transparent huge pages for the heap. It is sparsely used, and would take up to eleven times its
//! memory on a host whose mode is `always`. The reactor's buffer pools request huge pages as they
//! grow, and `PR_SET_THP_DISABLE` would deny them.
//!
//! mimalloc has no hook for new mappings, and sets `PR_SET_THP_DISABLE` before `main`. So the linker redirects
//! `mmap` and `prctl` to this module (see `build.rs`), which is part of the binary only. The advice fails
//! harmlessly on a kernel without huge pages.
#![expect(unsafe_code, reason = "it wraps functions of the C library")]

use libc::{c_int, c_ulong, c_void, off_t};

// SAFETY: these are the signatures of `mmap` and `prctl`.
unsafe extern "C" {
    fn __real_mmap(_: *mut c_void, _: usize, _: c_int, _: c_int, _: c_int, _: off_t) -> *mut c_void;
    fn __real_prctl(_: c_int, ...) -> c_int;
}

/// The allocator calls this, so it must not allocate.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_mmap(
    hint: *mut c_void,
    bytes: usize,
    protection: c_int,
    flags: c_int,
    fd: c_int,
    offset: off_t,
) -> *mut c_void {
    // SAFETY: the arguments are the caller's, and the advice does not change the new mapping's contents.
    unsafe {
        let address = __real_mmap(hint, bytes, protection, flags, fd, offset);
        if address != libc::MAP_FAILED && flags & libc::MAP_ANONYMOUS != 0 {
            libc::madvise(address, bytes, libc::MADV_NOHUGEPAGE);
        }
        address
    }
}

/// Ignores mimalloc's request, unless it is the operator's. Undoing it later would also undo a setting that
/// the process has inherited.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_prctl(option: c_int, a: c_ulong, b: c_ulong, c: c_ulong, d: c_ulong) -> c_int {
    // SAFETY: the name is a C string. The result is not dereferenced, and no other thread exists before `main`.
    if option == libc::PR_SET_THP_DISABLE && unsafe { libc::getenv(c"MIMALLOC_ALLOW_THP".as_ptr()) }.is_null()
    {
        return 0;
    }
    // SAFETY: on x86-64 and arm64, Linux passes these in registers, whether or not the call is variadic.
    // The C library forwards all four too.
    unsafe { __real_prctl(option, a, b, c, d) }
}

//! Sets the global allocator. Every allocation runs code that is generated in the crate that does so, and the
//! executables' own crates are not optimized.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

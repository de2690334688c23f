//! What a broker reports about its build.

pub const IS_OPTIMIZED: bool = !cfg!(unoptimized);

/// `millstream-bench` looks for the suffix, and marks its results.
pub const VERSION: &str = if IS_OPTIMIZED {
    env!("CARGO_PKG_VERSION")
} else {
    concat!(env!("CARGO_PKG_VERSION"), " (unoptimized)")
};

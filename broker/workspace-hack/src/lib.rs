//! Has no code. Its manifest gives every Cargo command the same features of third-party crates.

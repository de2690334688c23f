//! Vectors that are kept for reuse, for what each request needs briefly.

//! Inspects, measures and tunes the machine that a broker runs on.

pub mod measure;

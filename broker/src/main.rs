//! `millstream`: the broker and its command line in one binary.

use std::process::ExitCode;

use allocator as _;

fn main() -> ExitCode {
    millstream::main()
}

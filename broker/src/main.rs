//! `millstream`: the broker and its command line in one binary.

mod huge_pages;

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: reactor::Allocator = reactor::Allocator;

fn main() -> ExitCode {
    millstream::main()
}

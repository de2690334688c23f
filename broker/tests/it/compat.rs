//! Every public path of version 0.1.0 still compiles, with its signature. Nothing here runs.
#![allow(deprecated, unused, clippy::type_complexity, reason = "only names the released items")]

use std::process::ExitCode;

use millstream::parsers::{keys, login, records, rules, token};
use millstream::simulated::{Broker, Here, begin_closing};
use storage::disk::LocalFuture;
use storage::disk::memory::{MemoryDisk, Random};

fn names() {
    let _: fn() -> ExitCode = millstream::main;
    let _: [fn(&[u8]) -> bool; 5] = [keys, login, records, rules, token];
    let _: fn(Vec<String>, usize, &MemoryDisk, &mut Random) -> Result<Broker, String> = Broker::new;
    let _: fn(&Broker) -> LocalFuture<'static, ()> = Broker::core;
    let _: fn(&Broker) -> bool = Broker::is_open;
    let _: fn(&Broker) -> Option<Result<(), String>> = Broker::started;
    let _: fn() = begin_closing;
    let _: fn() -> Here = Here::default;
    let _: fn(&mut Here) = Here::swap;
}

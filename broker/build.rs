//! Passes the name of the Cargo profile to the crate, which shows it in `millstream --help`, and has
//! the linker redirect `mmap` and `prctl` to `src/huge_pages.rs`.

use std::env;
use std::path::PathBuf;

fn main() {
    // Cargo's `PROFILE` is `release` for every profile that inherits from it. The real name appears only in
    // the output path, `target/<profile>/build/...`.
    let out_dir = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    let profile = out_dir.iter().rev().skip_while(|name| *name != "build").nth(1);
    let profile = profile.and_then(|name| name.to_str()).unwrap_or("unknown");
    println!("cargo::rustc-env=BUILD_PROFILE={profile}");
    println!("cargo::rustc-link-arg-bins=-Wl,--wrap=mmap,--wrap=prctl");
    println!("cargo::rerun-if-changed=build.rs");
}

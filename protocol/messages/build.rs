//! Generates the message types from `schemas`.
#![allow(clippy::disallowed_methods, reason = "a build script does not run on a reactor")]

use std::error::Error;
use std::path::Path;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=schemas");
    let mut schemas = Vec::new();
    for entry in fs::read_dir("schemas")? {
        let path = entry?.path();
        schemas.push((path.display().to_string(), fs::read_to_string(&path)?));
    }
    let code = protocol_generator::generate(&schemas)?;
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("messages.rs"), code)?)
}

//! `millstream user add`.
#![allow(clippy::disallowed_methods, reason = "this command reads a password from a file or the terminal")]

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Write};
use std::num::NonZeroU32;
use std::path::PathBuf;

use json::text::Decoder;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use security::sasl::scram::ITERATIONS_MIN;

use super::Mechanism;
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{print_message, remark};

#[derive(clap::Args)]
#[command(
    after_help = "The password is read from a prompt, or from the first line of standard input or a file. It is \
         never sent to the broker, which stores only a credential that can verify the password but \
         cannot be used to authenticate.\n\nExamples:\n  millstream user add alice\n  millstream user \
         add alice --mechanism SCRAM-SHA-512 --password-file alice.txt"
)]
pub(crate) struct Arguments {
    /// The user name
    name: String,
    /// The SCRAM mechanism; defaults to both
    #[arg(long, value_enum, ignore_case = true)]
    mechanism: Option<Mechanism>,
    /// Read the password from this file
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// The SCRAM iteration count; a higher count makes guessing the password more expensive
    #[arg(long, value_name = "N", default_value_t = ITERATIONS_MIN, value_parser = clap::value_parser!(u32).range(4096..=16384))]
    iterations: u32,
    #[command(flatten)]
    brokers: Brokers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let password = match &arguments.password_file {
        Some(path) => {
            let unreadable = |error| Failure::failed(format!("cannot read {}: {error}", path.display()));
            File::open(path).map(BufReader::new).and_then(first_line).map_err(unreadable)?
        }
        None => prompt_password(&arguments.name)?,
    };
    if password.is_empty() {
        return Err(Failure::usage("the password is empty"));
    }
    let iterations = NonZeroU32::new(arguments.iterations).expect("clap enforces a minimum of 4096");
    let mut client = arguments.brokers.connect()?;
    let mechanisms = arguments.mechanism.map_or_else(|| Mechanism::ALL.to_vec(), |it| vec![it]);
    let name = &arguments.name;
    for (count, mechanism) in mechanisms.iter().enumerate() {
        let set = client.retry(|client| client.set_password(name, mechanism.hash(), &password, iterations));
        if set.is_err() && count > 0 {
            remark(&format!("the password of {name} was set only for {}", mechanisms[0].name()));
        }
        set?;
    }
    print_message(&format!("{name} can now authenticate"))
}

fn prompt_password(user: &str) -> Result<String, Failure> {
    let input = io::stdin();
    let failed = |error: io::Error| Failure::failed(format!("cannot read the password: {error}"));
    if !input.is_terminal() {
        return first_line(input.lock()).map_err(failed);
    }
    let shown = tcgetattr(&input).map_err(|error| failed(error.into()))?;
    let mut hidden = shown.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    // Read the password even if the prompt cannot be written.
    let _ = write!(io::stderr().lock(), "Password for {user}: ");
    tcsetattr(&input, OptionalActions::Flush, &hidden).map_err(|error| failed(error.into()))?;
    let read = first_line(input.lock());
    let restored = tcsetattr(&input, OptionalActions::Flush, &shown);
    let _ = writeln!(io::stderr().lock());
    let line = read.map_err(failed)?;
    restored.map_err(|error| failed(error.into()))?;
    Ok(line)
}

/// Returns the line without its ending. It reads no further, since the input may stay open.
fn first_line(input: impl BufRead) -> io::Result<String> {
    let (mut decoder, mut line) = (Decoder::default(), String::new());
    for byte in input.bytes() {
        decoder.push(&[byte?], false, &mut line)?;
        if let Some(line) = line.strip_suffix(['\n', '\r']) {
            return Ok(line.to_owned());
        }
    }
    decoder.push(&[], true, &mut line)?;
    Ok(line)
}

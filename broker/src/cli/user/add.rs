//! `millstream user add`.
#![allow(clippy::disallowed_methods, reason = "a command reads a password where its user keeps it")]

use std::fs;
use std::io::{self, BufRead, IsTerminal, Write};
use std::num::NonZeroU32;
use std::path::PathBuf;

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use super::Mechanism;
use crate::cli::client::{Brokers, Client};
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::security::scram::ITERATIONS_MIN;

#[derive(clap::Args)]
#[command(
    after_help = "The password is asked for, or read from the first line of standard input or of a file. The broker
never gets it: what it keeps can check a password, and cannot log in with it.

Examples:
  millstream user add alice
  millstream user add alice --mechanism SCRAM-SHA-512 --password-file alice.txt"
)]
pub(crate) struct Arguments {
    /// The user's name
    name: String,
    /// How the user will log in; by either way, if not said
    #[arg(long, value_enum, ignore_case = true)]
    mechanism: Option<Mechanism>,
    /// A file that holds the password
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// How much work a guess is
    #[arg(long, value_name = "N", default_value_t = ITERATIONS_MIN, value_parser = clap::value_parser!(u32).range(4096..=16384))]
    iterations: u32,
    #[command(flatten)]
    brokers: Brokers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let password = match &arguments.password_file {
        Some(path) => {
            let unreadable = |error| Failure::failed(format!("cannot read {}: {error}", path.display()));
            fs::read_to_string(path).map_err(unreadable)?
        }
        None => asked(&arguments.name)?,
    };
    let password = password.lines().next().unwrap_or_default();
    if password.is_empty() {
        return Err(Failure::usage("the password is empty"));
    }
    let iterations = NonZeroU32::new(arguments.iterations).expect("bounded from below");
    let mut client = Client::connect(&arguments.brokers)?;
    let mechanisms = arguments.mechanism.map_or_else(|| Mechanism::ALL.to_vec(), |it| vec![it]);
    for mechanism in mechanisms {
        client
            .retry(|client| client.set_password(&arguments.name, mechanism.hash(), password, iterations))?;
    }
    let mut output = Output::stdout();
    output.line(&format!("{} can log in", arguments.name))?;
    output.flush()
}

fn asked(user: &str) -> Result<String, Failure> {
    let input = io::stdin();
    let failed = |error: io::Error| Failure::failed(format!("cannot read the password: {error}"));
    let mut line = String::new();
    if !input.is_terminal() {
        input.lock().read_line(&mut line).map_err(failed)?;
        return Ok(line);
    }
    let shown = tcgetattr(&input).map_err(|error| failed(error.into()))?;
    let mut hidden = shown.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    // Nobody is left to be asked if standard error is gone.
    let _ = write!(io::stderr().lock(), "Password of {user}: ");
    tcsetattr(&input, OptionalActions::Flush, &hidden).map_err(|error| failed(error.into()))?;
    let read = input.lock().read_line(&mut line);
    let restored = tcsetattr(&input, OptionalActions::Flush, &shown);
    let _ = writeln!(io::stderr().lock());
    read.map_err(failed)?;
    restored.map_err(|error| failed(error.into()))?;
    Ok(line)
}

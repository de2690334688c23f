//! The banner that `start` prints on standard output: the detected hardware, the listeners and a command to
//! try.

use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};

use cluster::metadata::SecurityProtocol;
use reactor::Environment;

use super::BoundListener;
use crate::config::Config;

/// Prints the banner. Called once clients are accepted.
pub(super) fn print(
    config: &Config,
    found: &Environment,
    listening: &[BoundListener],
    http: Option<SocketAddr>,
) {
    for complaint in found.warnings() {
        tracing::warn!("{complaint}");
    }
    // Ignore errors: a closed pipe or a full disk is no reason to exit.
    let _ = io::stdout().write_all(text(config, &found.to_string(), listening, http).as_bytes());
}

/// `found` has one line per detected property of the host.
fn text(config: &Config, found: &str, listening: &[BoundListener], http: Option<SocketAddr>) -> String {
    let mut lines = vec![format!("Millstream {}", env!("CARGO_PKG_VERSION"))];
    lines.extend(found.lines().map(|line| format!("  {line}")));
    for (listening, listener) in listening.iter().zip(&config.listeners) {
        let core = listening.core.map_or_else(String::new, |core| format!(", core {core} alone"));
        for address in &listening.addresses {
            lines.push(format!("  listening {address} ({}{core})", listener.name));
        }
    }
    let scheme = if config.http_tls { "https" } else { "http" };
    lines.extend(http.map(|http| format!("  metrics   {scheme}://{http}/metrics")));
    if let (Some(first), Some(listener)) = (listening.first(), config.listeners.first()) {
        let port = match listener.advertised_port {
            0 => first.addresses[0].port(),
            port => port,
        };
        let address = match listener.advertised_host.parse::<IpAddr>() {
            Ok(address) => SocketAddr::new(address, port).to_string(),
            Err(_) => format!("{}:{port}", listener.advertised_host),
        };
        lines.push(match listener.protocol {
            SecurityProtocol::Plaintext => format!(
                "Try:  echo hello | kcat -P -b {address} -t greetings && kcat -C -b {address} -t greetings -e"
            ),
            _ => format!("Try:  millstream topic list -b {address} --command-config client.properties"),
        });
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{CommandLine, Sources};

    fn banner(settings: &[&str], listening: &[BoundListener]) -> String {
        let settings = settings.iter().map(|it| (*it).to_owned()).collect();
        let command_line = CommandLine { settings, ..CommandLine::default() };
        let sources = Sources {
            file: None,
            environment: Vec::new(),
            command_line: &command_line,
            cpus: 2,
            host_name: "here",
            read: |_| Err("there are no files".to_owned()),
            resolve: |_| None,
        };
        let config = Config::load(&sources).unwrap();
        text(&config, "machine   Linux\nreactor   ring\n", listening, Some(([127, 0, 0, 1], 80).into()))
    }

    #[test]
    fn banner_shows_host_listeners_and_a_command_to_try() {
        let listening = BoundListener { addresses: vec![([0, 0, 0, 0], 4711).into()], core: None };
        let output = banner(&["listeners=PLAINTEXT://:0"], &[listening]);
        let lines: Vec<_> = output.lines().skip(1).collect();
        assert_eq!(lines[..2], ["  machine   Linux", "  reactor   ring"]);
        assert_eq!(
            lines[2..4],
            ["  listening 0.0.0.0:4711 (PLAINTEXT)", "  metrics   http://127.0.0.1:80/metrics"]
        );
        assert!(lines[4].starts_with("Try:  echo hello | kcat -P -b here:4711 -t greetings"), "{output}");

        let own = BoundListener { addresses: vec!["[::1]:4712".parse().unwrap()], core: Some(1) };
        let output = banner(&["advertised.listeners=PLAINTEXT://[::1]:7"], &[own]);
        assert!(output.contains("  listening [::1]:4712 (PLAINTEXT, core 1 alone)\n"), "{output}");
        assert!(output.contains("-b [::1]:7 -t"), "{output}");
    }
}

//! The result of one check.

use serde::Serialize;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The check's name, on which scripts may rely.
    pub check: &'static str,
    /// The data directory that the finding is about, if any.
    pub data_dir: Option<String>,
    pub severity: Severity,
    /// What was read or measured, and its consequence.
    pub fact: String,
    pub remedy: Option<Remedy>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The broker will not start, will reject writes, or can lose acknowledged records.
    Problem,
    /// It will be slower, or close to a limit.
    Warning,
    /// It could be somewhat faster.
    Note,
    /// The fact cannot be read or measured from here.
    Unknown,
    Ok,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Remedy {
    pub text: String,
    /// Shell commands that can be pasted, in order.
    pub commands: Vec<String>,
}

/// A finding without the name of its check.
pub(super) struct Verdict {
    severity: Severity,
    fact: String,
    remedy: Option<Remedy>,
}

impl Severity {
    pub const ALL: [Self; 5] = [Self::Problem, Self::Warning, Self::Note, Self::Unknown, Self::Ok];

    pub fn name(self) -> &'static str {
        match self {
            Self::Problem => "problem",
            Self::Warning => "warning",
            Self::Note => "note",
            Self::Unknown => "unknown",
            Self::Ok => "ok",
        }
    }

    /// Requires a remedy, so that no check can report a fault without one.
    pub(super) fn because(self, fact: impl Into<String>, remedy: Remedy) -> Verdict {
        assert_ne!(self, Self::Ok, "what is fine needs no remedy");
        Verdict { severity: self, fact: fact.into(), remedy: Some(remedy) }
    }
}

impl Verdict {
    pub(super) fn ok(fact: impl Into<String>) -> Self {
        Self { severity: Severity::Ok, fact: fact.into(), remedy: None }
    }

    pub(super) fn named(self, check: &'static str, data_dir: Option<String>) -> Finding {
        Finding { check, data_dir, severity: self.severity, fact: self.fact, remedy: self.remedy }
    }
}

impl Remedy {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), commands: Vec::new() }
    }

    pub(super) fn command(mut self, command: impl Into<String>) -> Self {
        self.commands.push(command.into());
        self
    }

    /// Adds a command that writes one line to a file of root.
    pub(super) fn write(self, path: &str, line: &str) -> Self {
        self.command(format!("echo {} | sudo tee {}", quote(line), quote(path)))
    }

    /// Adds the commands that set a kernel parameter, now and at every boot.
    pub(super) fn sysctl(self, name: &str, value: u32) -> Self {
        self.command(format!("sudo sysctl -w {name}={value}"))
            .write(&format!("/etc/sysctl.d/90-millstream-{name}.conf"), &format!("{name}={value}"))
    }
}

/// Makes text one word of a shell command.
pub fn quote(text: &str) -> String {
    let is_plain =
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-,=@:".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_quoted_text_unchanged() {
        for text in ["/var/lib/millstream", "", "a b", "it's", "$(echo x); `echo y` \\ * ~\n!"] {
            let script = format!("printf '[%s]' {}", quote(text));
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("[{text}]"));
        }
    }
}

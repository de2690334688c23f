//! Parses subjects and their versions on the command line.

use client::schemas::Version;

/// An unset shell variable must not turn a subject's operation into a global one.
pub(crate) fn subject(text: &str) -> Result<String, String> {
    if text.is_empty() { Err("the subject must not be empty".to_owned()) } else { Ok(text.to_owned()) }
}

pub(crate) fn version(text: &str) -> Result<Version, String> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Version::Number(number)),
        _ if text == "latest" => Ok(Version::Latest),
        _ => Err("a version is `latest` or a number from 1".to_owned()),
    }
}

/// Parses `SUBJECT[@VERSION]`.
pub(crate) fn subject_and_version(text: &str) -> Result<(String, Version), String> {
    let (name, number) = text.rsplit_once('@').unwrap_or((text, "latest"));
    Ok((subject(name)?, version(number)?))
}

//! Host name verification of a server's certificate, by Java's rules.

use std::net::IpAddr;

use rustls::pki_types::ServerName;
use x509_parser::extensions::GeneralName;

use super::certificate::quoted;
use super::chain::Verified;
use super::subject::common_name;

pub(super) fn check(verified: &Verified, host: &ServerName<'_>) -> Result<(), String> {
    let Verified { certificate, has_dns_constraints } = verified;
    let fields = certificate.fields();
    let extension = fields.subject_alternative_name();
    let extension = extension.map_err(|_| format!("the subjectAltName of {certificate} is malformed"))?;
    let alternatives = extension.map_or(&[][..], |it| &it.value.general_names);
    let addresses: Vec<IpAddr> = alternatives.iter().filter_map(address).collect();
    let mut names: Vec<String> = alternatives.iter().filter_map(dns_name).collect();
    if names.is_empty() {
        // AWS-LC checks a common name against name constraints only if it has several labels.
        let is_checked = |name: &String| name.trim_start_matches("*.").contains('.');
        names.extend(common_name(fields.subject()).filter(|it| !has_dns_constraints || is_checked(it)));
    }
    // AWS-LC also does not check partial-label wildcards against name constraints.
    names.retain(|name| !has_dns_constraints || !name.strip_prefix("*.").unwrap_or(name).contains('*'));
    let is_named = match host {
        ServerName::IpAddress(address) => addresses.contains(&IpAddr::from(*address)),
        _ => names.iter().any(|name| matches(name, &host.to_str())),
    };
    if is_named {
        return Ok(());
    }
    names.extend(addresses.iter().map(IpAddr::to_string));
    Err(format!(
        "{certificate} is not valid for host {}, only for {}: connect by one of those names, or add the host \
         to its subjectAltName",
        host.to_str(),
        quoted(&names.join(", "))
    ))
}

fn dns_name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        // A DNS name that is not text matches no host, but still rules out the common name.
        GeneralName::Invalid(tag, _) if tag.0 == 2 => Some(String::new()),
        _ => None,
    }
}

fn address(name: &GeneralName<'_>) -> Option<IpAddr> {
    let GeneralName::IPAddress(bytes) = *name else { return None };
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

/// One `*` may appear in the leftmost of several labels, and matches within that label.
fn matches(pattern: &str, host: &str) -> bool {
    let pattern = pattern.to_ascii_lowercase();
    let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    let (Some((label_pattern, domain)), Some((label, host_domain))) =
        (pattern.split_once('.'), host.split_once('.'))
    else {
        return pattern == host;
    };
    let label_matches = match label_pattern.split_once('*') {
        Some((prefix, suffix)) => label.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(suffix)),
        None => label_pattern == label,
    };
    label_matches && domain == host_domain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_stays_within_the_leftmost_label() {
        for (pattern, host, expected) in [
            ("Kafka.Example.org", "kafka.example.ORG.", true),
            ("*.example.org", "kafka.example.org", true),
            ("kafka-*.example.org", "kafka-1.example.org", true),
            ("*.brokers", "kafka-1.brokers", true),
            ("*.example.org", "a.kafka.example.org", false),
            ("*.example.org", "example.org", false),
            ("kafka-*.example.org", "zookeeper-1.example.org", false),
            ("ab*ba.example.org", "aba.example.org", false),
            ("kafka.*.org", "kafka.example.org", false),
            ("*", "kafka", false),
            ("*.", "kafka.", false),
            ("kafka.example.org\0.evil.example", "kafka.example.org", false),
        ] {
            assert_eq!(matches(pattern, host), expected, "{pattern} for {host}");
        }
    }
}

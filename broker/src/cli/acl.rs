//! `millstream acl`: who may do what. Options are called as those of Kafka's `kafka-acls`.

use cluster::access::{Operation, PatternType, PermissionType, ResourceType};
use protocol::messages::AccessControlEntryRecord;

use super::failure::Failure;

mod add;
mod list;
mod remove;
mod resources;
mod rules;
mod test;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List ACLs
    List(list::Arguments),
    /// Allow or deny something
    Add(add::Arguments),
    /// Take ACLs back
    Remove(remove::Arguments),
    /// Tell whether somebody may do something, and which ACL decides
    Test(test::Arguments),
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::List(arguments) => list::run(arguments),
        Command::Add(arguments) => add::run(arguments),
        Command::Remove(arguments) => remove::run(arguments),
        Command::Test(arguments) => test::run(arguments),
    }
}

/// An ACL as people read it.
fn said(acl: &AccessControlEntryRecord) -> String {
    let [resource, pattern, operation, permission] = words(acl);
    let from = if acl.host == "*" { String::new() } else { format!(" from {}", acl.host) };
    format!("{permission} {}{from} {operation} on {resource}:{pattern}:{}", acl.principal, acl.resource_name)
}

/// Its resource type, pattern type, operation and permission in Kafka's words.
fn words(acl: &AccessControlEntryRecord) -> [&'static str; 4] {
    [
        ResourceType::from_code(acl.resource_type).map(ResourceType::name),
        PatternType::from_code(acl.pattern_type).map(PatternType::name),
        Operation::from_code(acl.operation).map(Operation::name),
        PermissionType::from_code(acl.permission_type).map(PermissionType::name),
    ]
    .map(|word| word.unwrap_or("UNKNOWN"))
}

/// `read`, `Read`, `DescribeConfigs` or `DESCRIBE_CONFIGS`.
fn operation(text: &str) -> Result<Operation, String> {
    let plain = |text: &str| text.replace(['_', '-'], "").to_lowercase();
    let found = Operation::ALL.iter().copied().find(|it| plain(it.name()) == plain(text));
    found.ok_or_else(|| {
        let names: Vec<_> = Operation::ALL.iter().map(|it| it.name().to_lowercase()).collect();
        format!("one of {}", names.join(", "))
    })
}

/// `User:alice`.
fn principal(text: &str) -> Result<String, String> {
    text.parse::<cluster::access::Principal>().map(|principal| principal.to_string())
}

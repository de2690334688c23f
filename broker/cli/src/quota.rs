//! `millstream quota`: manages the quotas of users, client IDs and IP addresses.

use client::admin::quotas::{CLIENTS, Entity, IPS, USERS};

use crate::failure::Failure;

mod alter;
mod list;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List quotas
    List(list::Arguments),
    /// Set one or more quotas
    Set(alter::Set),
    /// Remove one or more quotas
    Remove(alter::Remove),
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::List(arguments) => list::run(arguments),
        Command::Set(arguments) => alter::set(arguments),
        Command::Remove(arguments) => alter::remove(arguments),
    }
}

/// The quota entity. The options have the same names as in Kafka's own tool.
#[derive(clap::Args, Clone, Debug, Default)]
struct EntitySelector {
    /// A user; with --client, only that user's clients with that client.id
    #[arg(long, value_name = "NAME", conflicts_with = "user_defaults")]
    user: Option<String>,
    /// The default for all users without a quota of their own
    #[arg(long)]
    user_defaults: bool,
    /// Clients with this client.id
    #[arg(long, value_name = "ID", conflicts_with = "client_defaults")]
    client: Option<String>,
    /// The default for all client IDs without a quota of their own
    #[arg(long)]
    client_defaults: bool,
    /// A client IP address
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["ip_defaults", "user", "user_defaults", "client", "client_defaults"])]
    ip: Option<String>,
    /// The default for all IP addresses without a quota of their own
    #[arg(long, conflicts_with_all = ["user", "user_defaults", "client", "client_defaults"])]
    ip_defaults: bool,
}

impl EntitySelector {
    fn entity(&self) -> Entity {
        let parts = [
            (USERS, &self.user, self.user_defaults),
            (CLIENTS, &self.client, self.client_defaults),
            (IPS, &self.ip, self.ip_defaults),
        ];
        let named = parts.into_iter().filter(|(_, name, is_default)| name.is_some() || *is_default);
        named.map(|(kind, name, _)| (kind.to_owned(), name.clone())).collect()
    }

    /// # Errors
    /// If no entity was specified.
    fn required(&self) -> Result<Entity, Failure> {
        let entity = self.entity();
        if entity.is_empty() {
            let hint = "use --user, --client or --ip, or --user-defaults, --client-defaults or --ip-defaults";
            return Err(Failure::usage("no quota entity was specified".to_owned()).hint(hint));
        }
        Ok(entity)
    }
}

/// Formats an entity for display.
fn format_entity(entity: &Entity) -> String {
    let part = |(kind, name): &(String, Option<String>)| {
        let kind = if kind == CLIENTS { "client" } else { kind.as_str() };
        name.as_ref().map_or_else(|| format!("{kind} defaults"), |name| format!("{kind} {name}"))
    };
    entity.iter().map(part).collect::<Vec<_>>().join(", ")
}

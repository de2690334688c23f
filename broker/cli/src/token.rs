//! `millstream token`: manages delegation tokens. The options have the names of `kafka-delegation-tokens.sh`.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use client::Client;
use client::error::ClientError;
use cluster::access::Principal;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_delegation_token_response::DescribedDelegationToken;
use serde::Serialize;
use settings::units::parse_duration;

use crate::brokers::Brokers;
use crate::consent::Consent;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table, format_time, print_message, remark};
use crate::time::now_ms;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the tokens that you own, may renew or may describe
    #[command(visible_aliases = ["ls", "describe"])]
    List(List),
    /// Create a token, and print its ID and its HMAC, which is its password
    Create(Create),
    /// Extend a token's validity, up to its maximum lifetime
    Renew(Renew),
    /// Revoke a token, now or after a period
    Expire(Expire),
}

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream token list --command-config alice.properties
  millstream token list --command-config admin.properties --owner-principal User:alice --json")]
struct List {
    /// List only the tokens of this owner; may be repeated
    #[arg(long, alias = "owner", value_name = "PRINCIPAL")]
    owner_principal: Vec<Principal>,
    /// Include the HMACs, which are the tokens' passwords
    #[arg(long)]
    show_hmac: bool,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream token create --command-config alice.properties
  millstream token create --profile alice --renewer-principal User:scheduler --max-life-time 2d")]
struct Create {
    /// The principal that the token authenticates as; defaults to the caller
    #[arg(long, alias = "owner", value_name = "PRINCIPAL")]
    owner_principal: Option<Principal>,
    /// Another principal that may renew and expire the token; may be repeated
    #[arg(long, alias = "renewer", value_name = "PRINCIPAL")]
    renewer_principal: Vec<Principal>,
    /// How long the token can be renewed; at most and by default delegation.token.max.lifetime.ms
    #[arg(long, alias = "max-life-time-period", value_name = "DURATION")]
    #[arg(allow_negative_numbers = true, value_parser = period_ms)]
    max_life_time: Option<i64>,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream token renew zYuvIUfTQ4GiVhMFjp8CsA --command-config scheduler.properties --period 12h")]
struct Renew {
    #[command(flatten)]
    token: TokenSelector,
    /// How long the token stays valid from now; defaults to delegation.token.expiry.time.ms
    #[arg(long, alias = "renew-time-period", value_name = "DURATION")]
    #[arg(allow_negative_numbers = true, value_parser = period_ms)]
    period: Option<i64>,
    #[command(flatten)]
    brokers: Brokers,
}

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream token expire zYuvIUfTQ4GiVhMFjp8CsA --command-config alice.properties")]
struct Expire {
    #[command(flatten)]
    token: TokenSelector,
    /// Let the token expire after this period instead of now
    #[arg(long, alias = "expiry-time-period", value_name = "DURATION")]
    #[arg(allow_negative_numbers = true, value_parser = period_ms)]
    period: Option<i64>,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    brokers: Brokers,
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct TokenSelector {
    /// The token's ID
    id: Option<String>,
    /// The token's HMAC instead of its ID; other users of the machine can see it in the process list
    #[arg(long)]
    hmac: Option<String>,
}

#[derive(Serialize)]
struct Listing {
    version: u32,
    tokens: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    id: String,
    /// In base64. Null unless it was requested.
    hmac: Option<String>,
    owner: String,
    requester: String,
    renewers: Vec<String>,
    issued_ms: i64,
    expires_ms: i64,
    /// The latest possible expiry time.
    max_ms: i64,
}

/// Kafka's period for the broker's default, or for immediate expiry.
const NO_PERIOD: i64 = -1;

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::List(arguments) => list(arguments),
        Command::Create(arguments) => create(arguments),
        Command::Renew(arguments) => renew(arguments),
        Command::Expire(arguments) => expire(arguments),
    }
}

fn list(arguments: &List) -> Result<(), Failure> {
    let tokens = arguments.brokers.connect()?.retry(Client::tokens).map_err(explain)?;
    let mut rows: Vec<Row> = tokens.iter().map(|token| row(token, arguments.show_hmac)).collect();
    if !arguments.owner_principal.is_empty() {
        rows.retain(|row| arguments.owner_principal.iter().any(|owner| owner.to_string() == row.owner));
        if rows.is_empty() {
            remark("no token that you may describe has such an owner");
        }
    }
    print(rows, arguments.show_hmac, arguments.json)
}

fn create(arguments: &Create) -> Result<(), Failure> {
    let (owner, lifetime_ms) =
        (arguments.owner_principal.as_ref(), arguments.max_life_time.unwrap_or(NO_PERIOD));
    // Not retried, because a lost response would leave a second valid token behind.
    let created = arguments.brokers.connect()?.create_token(owner, &arguments.renewer_principal, lifetime_ms);
    print(vec![row(&created.map_err(explain)?, true)], true, arguments.json)
}

fn renew(arguments: &Renew) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let (id, hmac) = arguments.token.find(&mut client)?;
    let period_ms = arguments.period.unwrap_or(NO_PERIOD);
    let expires_ms = client.retry(|client| client.renew_token(&hmac, period_ms)).map_err(explain)?;
    print_message(&format!("{id} expires at {}", format_time(expires_ms)))
}

fn expire(arguments: &Expire) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let (id, hmac) = arguments.token.find(&mut client)?;
    let period_ms = arguments.period.unwrap_or(NO_PERIOD);
    let when = match period_ms {
        NO_PERIOD => String::new(),
        _ => format!(" by {}", format_time(now_ms().saturating_add(period_ms))),
    };
    if !arguments.consent.confirm(&format!("expiring token {id}{when}"), "expire")? {
        return print_message(&format!("{id} would expire{when}"));
    }
    let expires_ms = client.retry(|client| client.expire_token(&hmac, period_ms)).map_err(explain)?;
    match period_ms {
        NO_PERIOD => print_message(&format!("{id} expired")),
        _ => print_message(&format!("{id} expires at {}", format_time(expires_ms))),
    }
}

impl TokenSelector {
    /// Returns the token's ID and HMAC. Everybody who may change a token may also describe it.
    fn find(&self, client: &mut Client) -> Result<(String, Bytes), Failure> {
        let is_wanted = |token: &DescribedDelegationToken| match &self.hmac {
            Some(hmac) => STANDARD.encode(&token.hmac) == *hmac,
            None => self.id.as_ref() == Some(&token.token_id),
        };
        let found = client.retry(Client::tokens).map_err(explain)?.into_iter().find(is_wanted);
        found.map(|token| (token.token_id, token.hmac)).ok_or_else(|| {
            let name = self.id.as_deref().unwrap_or("with this HMAC");
            Failure::failed(format!("there is no token {name} that you may describe"))
                .hint("list the tokens with `millstream token list`")
        })
    }
}

/// A plain number is in milliseconds, as in Kafka.
fn period_ms(text: &str) -> Result<i64, String> {
    match text.parse() {
        Ok(NO_PERIOD) => Ok(NO_PERIOD),
        // Such as 60 or 86400, which would end the token almost at once.
        Ok(number @ 1..1_000_000) if number % 1_000 != 0 => {
            Err(format!("{text} may be meant as seconds; write {text}s or {text}ms"))
        }
        _ => parse_duration(text, Duration::from_millis(1)).map(|period| period.as_millis() as i64),
    }
}

fn explain(error: ClientError) -> Failure {
    let hint = match error.code() {
        Some(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED) => {
            "set delegation.token.secret.key on all brokers and controllers"
        }
        Some(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED) => {
            "authenticate with --command-config FILE, and not with a token"
        }
        _ => return error.into(),
    };
    Failure::from(error).hint(hint)
}

fn row(token: &DescribedDelegationToken, with_hmac: bool) -> Row {
    Row {
        id: token.token_id.clone(),
        hmac: with_hmac.then(|| STANDARD.encode(&token.hmac)),
        owner: format!("{}:{}", token.principal_type, token.principal_name),
        requester: format!(
            "{}:{}",
            token.token_requester_principal_type, token.token_requester_principal_name
        ),
        renewers: token
            .renewers
            .iter()
            .map(|it| format!("{}:{}", it.principal_type, it.principal_name))
            .collect(),
        issued_ms: token.issue_timestamp,
        expires_ms: token.expiry_timestamp,
        max_ms: token.max_timestamp,
    }
}

fn print(tokens: Vec<Row>, with_hmac: bool, is_json: bool) -> Result<(), Failure> {
    let mut output = Output::stdout();
    if is_json {
        output.json(&Listing { version: JSON_VERSION, tokens })?;
        return output.flush();
    }
    let header = ["TOKEN", "OWNER", "RENEWERS", "ISSUED", "EXPIRES", "RENEWABLE UNTIL", "HMAC"];
    let mut table = Table::new(&header[..header.len() - usize::from(!with_hmac)]);
    for it in tokens {
        let renewers = if it.renewers.is_empty() { "-".to_owned() } else { it.renewers.join(",") };
        let times = [it.issued_ms, it.expires_ms, it.max_ms].map(format_time);
        table.row([it.id, it.owner, renewers].into_iter().chain(times).chain(it.hmac).collect());
    }
    output.table(&table)?;
    output.flush()
}

//! GSSAPI (RFC 4752): Kerberos says who a client is. Every step may block.

use super::exchange::{Refused, Shown, Step};
use crate::config::sasl::Gssapi;

mod library;

use library::{Accepted, Context};

#[derive(Default)]
pub(crate) struct Server {
    stage: Stage,
}

#[derive(Default)]
enum Stage {
    #[default]
    Begins,
    Accepting(Context),
    /// The client is known, and hears next that nothing but the login is signed.
    Known(Context, String),
    /// It has to agree.
    Offered(Context, String),
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("[hidden]")
    }
}

/// A connection goes to another core between logins only: there is nothing to take along.
impl Clone for Server {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// No layer of its own below Kafka's messages, which then need no size either.
const NO_LAYER: [u8; 4] = [1, 0, 0, 0];

/// Whether anybody could log in.
pub(crate) fn check(rules: &Gssapi) -> Result<(), String> {
    Context::new(&rules.keytab, rules.principal.as_deref()).map(drop)
}

impl Server {
    pub(crate) fn step(&mut self, message: &[u8], rules: &Gssapi) -> Result<Step, Refused> {
        self.next(message, rules).map_err(|why| {
            tracing::info!(why, "Kerberos refuses a login");
            Refused::plainly()
        })
    }

    fn next(&mut self, message: &[u8], rules: &Gssapi) -> Result<Step, String> {
        match std::mem::take(&mut self.stage) {
            Stage::Begins => self.accept(Context::new(&rules.keytab, rules.principal.as_deref())?, message),
            Stage::Accepting(context) => self.accept(context, message),
            Stage::Known(context, client) => self.offer(context, client),
            Stage::Offered(mut context, client) => {
                let chosen = context.unwrap(message)?;
                let Some((layer, authorize)) = chosen.split_first_chunk::<4>() else {
                    return Err("the client's choice is malformed".to_owned());
                };
                if layer[0] != NO_LAYER[0] {
                    return Err("the client wants all that follows to be signed".to_owned());
                }
                if !authorize.is_empty() && authorize != client.as_bytes() {
                    return Err("the client wants to act for somebody else".to_owned());
                }
                let user = rules.names.user(&client)?;
                Ok(Step::Done(Vec::new(), Shown::user(&user)))
            }
        }
    }

    fn accept(&mut self, mut context: Context, message: &[u8]) -> Result<Step, String> {
        let Accepted { answer, client } = context.accept(message)?;
        match client {
            None => self.stage = Stage::Accepting(context),
            Some(client) if answer.is_empty() => return self.offer(context, client),
            Some(client) => self.stage = Stage::Known(context, client),
        }
        Ok(Step::GoesOn(answer))
    }

    fn offer(&mut self, mut context: Context, client: String) -> Result<Step, String> {
        let offer = context.wrap(&NO_LAYER)?;
        self.stage = Stage::Offered(context, client);
        Ok(Step::GoesOn(offer))
    }
}

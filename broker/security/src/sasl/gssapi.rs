//! The GSSAPI mechanism (RFC 4752), which authenticates clients with Kerberos. Every step may block.

use super::settings::Gssapi;
use super::step::{AuthFailure, Authenticated, Step};
use crate::java_options::{JavaOptions, KRB5_FILE};

mod library;

use library::{Accepted, Context};

#[derive(Default)]
pub struct Server {
    stage: Stage,
}

#[derive(Default)]
enum Stage {
    #[default]
    Initial,
    Accepting(Context),
    /// The client is authenticated. The server next offers no security layer.
    Established(Context, String),
    /// The offer was sent, and the client has to accept it.
    Offered(Context, String),
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("[hidden]")
    }
}

/// A connection never migrates between cores during an exchange, so there is no state to copy.
impl Clone for Server {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// The offer of no security layer, which needs no maximum buffer size either.
const NO_LAYER: [u8; 4] = [1, 0, 0, 0];

/// Makes the library read the krb5.conf named in `KAFKA_OPTS`. Call it before a second thread exists.
pub fn select_configuration() {
    if let Some(path) = JavaOptions::of_process().property(KRB5_FILE) {
        library::select_configuration(path);
    }
}

/// Checks that the library and the keytab can be loaded.
pub fn check(config: &Gssapi) -> Result<(), String> {
    Context::new(&config.keytab, config.principal.as_deref()).map(drop)
}

impl Server {
    pub(crate) fn step(&mut self, message: &[u8], config: &Gssapi) -> Result<Step, AuthFailure> {
        self.next(message, config).map_err(AuthFailure::with_hidden_cause)
    }

    fn next(&mut self, message: &[u8], config: &Gssapi) -> Result<Step, String> {
        match std::mem::take(&mut self.stage) {
            Stage::Initial => {
                self.accept(Context::new(&config.keytab, config.principal.as_deref())?, message)
            }
            Stage::Accepting(context) => self.accept(context, message),
            Stage::Established(context, client) => self.offer(context, client),
            Stage::Offered(mut context, client) => {
                check_choice(&context.unwrap(message)?)?;
                let user = match config.default_realm.clone().or_else(|| context.default_realm()) {
                    Some(realm) => config.names.user_with_default_realm(&client, &realm)?,
                    None => config.names.user(&client)?,
                };
                Ok(Step::Done(Vec::new(), Authenticated::user(&user)))
            }
        }
    }

    fn accept(&mut self, mut context: Context, message: &[u8]) -> Result<Step, String> {
        let Accepted { response, client } = context.accept(message)?;
        match client {
            None => self.stage = Stage::Accepting(context),
            Some(client) if response.is_empty() => return self.offer(context, client),
            Some(client) => self.stage = Stage::Established(context, client),
        }
        Ok(Step::Continue(response))
    }

    fn offer(&mut self, mut context: Context, client: String) -> Result<Step, String> {
        let offer = context.wrap(&NO_LAYER)?;
        self.stage = Stage::Offered(context, client);
        Ok(Step::Continue(offer))
    }
}

/// Checks the client's last message: security layer, buffer size and authorization id. Kafka: the id is
/// ignored and only the ticket identifies the client; Python clients send the service name there.
fn check_choice(choice: &[u8]) -> Result<(), &'static str> {
    match choice.first_chunk::<4>() {
        Some([layer, ..]) if *layer == NO_LAYER[0] => Ok(()),
        Some(_) => Err("the client requests a GSSAPI security layer, which is not supported"),
        None => Err("the client's GSSAPI security layer message is malformed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authorization_id_is_ignored_but_a_security_layer_is_rejected() {
        assert_eq!(check_choice(b"\x01\0\0\0kafka@broker"), Ok(()));
        assert!(check_choice(b"\x02\0\0\0").is_err() && check_choice(b"\x01").is_err());
    }
}

//! The SASL mechanisms: their settings, and the order of their messages.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::jaas;
use super::scram::{self, Scram};
use super::settings::Settings;
use crate::client::error::ClientError;

pub(crate) struct Sasl {
    mechanism: String,
    credentials: Credentials,
}

enum Credentials {
    Plain((String, String)),
    Scram(Scram),
    /// Read for each connection, because a comparison may outlast a token.
    TokenFile(String),
}

impl Sasl {
    pub(super) fn from_settings(settings: &mut Settings) -> Result<Self, String> {
        let mechanism = settings.take(&["sasl.mechanism", "sasl.mechanisms"]).unwrap_or_default();
        let credentials = match mechanism.as_str() {
            "PLAIN" => Credentials::Plain(user_and_password(settings)?),
            "SCRAM-SHA-256" => Credentials::Scram(Scram::new(scram::SHA_256, user_and_password(settings)?)),
            "SCRAM-SHA-512" => Credentials::Scram(Scram::new(scram::SHA_512, user_and_password(settings)?)),
            "OAUTHBEARER" => Credentials::TokenFile(token_file(settings)?),
            _ => {
                return Err("set sasl.mechanism to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER".into());
            }
        };
        Ok(Self { mechanism, credentials })
    }

    pub(crate) fn mechanism(&self) -> &str {
        &self.mechanism
    }

    /// `exchange` sends one message to the broker at `address` and returns its reply.
    pub(crate) fn authenticate(
        &self,
        address: &str,
        mut exchange: impl FnMut(String) -> Result<String, ClientError>,
    ) -> Result<(), ClientError> {
        let failed = |why: &str| ClientError::Authentication { address: address.into(), why: why.into() };
        match &self.credentials {
            Credentials::Plain((username, password)) => drop(exchange(format!("\0{username}\0{password}"))?),
            Credentials::TokenFile(path) => {
                let token = read_token(path).map_err(|why| failed(&why))?;
                // RFC 7628: a server rejects a token with a challenge, not with an error.
                if !exchange(format!("n,,\x01auth=Bearer {token}\x01\x01"))?.is_empty() {
                    return Err(failed("the broker rejected the token"));
                }
            }
            Credentials::Scram(scram) => {
                let mut random = [0; 24];
                aws_lc_rs::rand::fill(&mut random).map_err(|_| failed("cannot generate a nonce"))?;
                let nonce = STANDARD.encode(random);
                let challenge = exchange(scram.first_message(&nonce))?;
                let messages = scram.final_messages(&nonce, &challenge);
                let (proof, verifier) =
                    messages.ok_or_else(|| failed("the broker's challenge is invalid"))?;
                if exchange(proof)?.split(',').next() != Some(&verifier) {
                    return Err(failed("the broker's signature is wrong"));
                }
            }
        }
        Ok(())
    }
}

fn user_and_password(settings: &mut Settings) -> Result<(String, String), &'static str> {
    if let Some(text) = settings.take(&["sasl.jaas.config"]) {
        return jaas::credentials(&text)
            .ok_or("sasl.jaas.config must have the form MODULE required username=\"...\" password=\"...\";");
    }
    let both = settings.take(&["sasl.username"]).zip(settings.take(&["sasl.password"]));
    both.ok_or("set sasl.jaas.config, or sasl.username and sasl.password")
}

fn token_file(settings: &mut Settings) -> Result<String, String> {
    let url = settings.take(&[TOKEN_URL]).unwrap_or_default();
    let path = url.strip_prefix("file://").or_else(|| url.strip_prefix("file:"));
    let path = path.ok_or_else(|| format!("save a token in a file, and set {TOKEN_URL} to file:PATH"))?;
    read_token(path).map(|_| path.to_owned())
}

fn read_token(path: &str) -> Result<String, String> {
    let text = fs::read_to_string(path).map_err(|error| format!("cannot read {TOKEN_URL}: {error}"))?;
    Ok(text.trim().to_owned())
}

const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scram_rejects_a_broker_that_does_not_know_the_password() {
        let mut settings = Settings::parse("sasl.mechanism=SCRAM-SHA-256\nsasl.username=u\nsasl.password=p");
        let broker = |message: String| match message.strip_prefix("n,,n=u,") {
            Some(nonce) => Ok(format!("{nonce}x,s=AAAA,i=4096")),
            None => Ok("v=AAAA".to_owned()),
        };
        let error = Sasl::from_settings(&mut settings).unwrap().authenticate("b:1", broker).unwrap_err();
        assert!(error.to_string().ends_with("signature is wrong"), "{error}");
    }
}

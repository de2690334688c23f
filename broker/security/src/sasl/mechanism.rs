//! The supported SASL mechanisms and their names.

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    Plain,
    ScramSha256,
    ScramSha512,
    OauthBearer,
    Gssapi,
}

const MECHANISMS: &[(Mechanism, &str, &str)] = &[
    (Mechanism::Plain, "PLAIN", "PlainLoginModule"),
    (Mechanism::ScramSha256, "SCRAM-SHA-256", "ScramLoginModule"),
    (Mechanism::ScramSha512, "SCRAM-SHA-512", "ScramLoginModule"),
    (Mechanism::OauthBearer, "OAUTHBEARER", "OAuthBearerLoginModule"),
    (Mechanism::Gssapi, "GSSAPI", "Krb5LoginModule"),
];

impl Mechanism {
    pub fn from_name(name: &str) -> Option<Self> {
        MECHANISMS.iter().find(|(_, known, _)| *known == name).map(|(mechanism, ..)| *mechanism)
    }

    fn row(self) -> &'static (Self, &'static str, &'static str) {
        MECHANISMS
            .iter()
            .find(|(mechanism, ..)| *mechanism == self)
            .expect("every mechanism is in MECHANISMS")
    }

    pub fn name(self) -> &'static str {
        self.row().1
    }

    /// Returns the name of the mechanism's JAAS module class.
    pub fn module(self) -> &'static str {
        self.row().2
    }
}

//! Parses SCRAM messages: one-letter attributes in the order that the RFC prescribes.

/// The RFC's `client-first-message`.
#[derive(Debug, PartialEq)]
pub(super) struct ClientFirst<'a> {
    /// The authorization id; empty if none was sent.
    pub(super) authorization_id: String,
    pub(super) user: String,
    pub(super) nonce: &'a str,
    /// Whether the client authenticates with a delegation token. `user` is then the token id.
    pub(super) by_token: bool,
    /// The message after the GS2 header's two commas, which the proof covers.
    pub(super) bare: &'a str,
    pub(super) header: &'a str,
}

/// The RFC's `client-final-message`.
#[derive(Debug, PartialEq)]
pub(super) struct ClientFinal<'a> {
    /// The channel binding: the first message's GS2 header in Base64.
    pub(super) channel: &'a str,
    pub(super) nonce: &'a str,
    pub(super) proof: &'a str,
    /// The message up to the proof, which the proof covers.
    pub(super) without_proof: &'a str,
}

/// Kafka: the extension that marks authentication with a delegation token.
pub(super) const TOKEN_EXTENSION: &str = "tokenauth=true";

impl<'a> ClientFirst<'a> {
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        // Flags other than `n` concern TLS channel binding, which Kafka does not support.
        let (authorization_id, bare) = text.strip_prefix("n,")?.split_once(',')?;
        let authorization_id = match authorization_id {
            "" => String::new(),
            some => name(some.strip_prefix("a=")?)?,
        };
        let header = &text[..text.len() - bare.len()];
        // Kafka: accepts the reserved `m` attribute, although the RFC requires rejecting it.
        let mut parts = bare.split(',').peekable();
        parts.next_if(|part| part.starts_with("m="));
        let user = name(parts.next()?.strip_prefix("n=")?)?;
        let nonce = printable(parts.next()?.strip_prefix("r=")?)?;
        let mut by_token = false;
        for extension in parts {
            extension.split_once('=')?;
            by_token |= extension.eq_ignore_ascii_case(TOKEN_EXTENSION);
        }
        Some(Self { authorization_id, user, nonce, by_token, bare, header })
    }
}

impl<'a> ClientFinal<'a> {
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (without_proof, proof) = text.rsplit_once(",p=")?;
        let mut parts = without_proof.split(',');
        let channel = parts.next()?.strip_prefix("c=")?;
        let nonce = printable(parts.next()?.strip_prefix("r=")?)?;
        Some(Self { channel, nonce, proof, without_proof })
    }
}

/// Escapes `=` and `,` in a user name.
pub(super) fn escaped(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

fn name(escaped: &str) -> Option<String> {
    let mut name = String::new();
    let mut rest = escaped;
    while let Some((before, after)) = rest.split_once('=') {
        name.push_str(before);
        name.push(if after.starts_with("2C") {
            ','
        } else if after.starts_with("3D") {
            '='
        } else {
            return None;
        });
        rest = &after[2..];
    }
    name.push_str(rest);
    (!name.is_empty() && !name.contains('\0')).then_some(name)
}

fn printable(text: &str) -> Option<&str> {
    (!text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_messages_are_rejected() {
        let first = ClientFirst::parse("n,a=x=2Cy,m=1,n=a=3Db,r=abc,tokenauth=true,foo=bar").unwrap();
        assert_eq!((first.authorization_id.as_str(), first.user.as_str()), ("x,y", "a=b"));
        assert_eq!((first.nonce, first.by_token, first.header), ("abc", true, "n,a=x=2Cy,"));
        assert_eq!(escaped("a=b,c"), "a=3Db=2Cc");
        for bad in [
            "",
            "n",
            "n,",
            "n,,",
            "n,,n=a",
            "n,,n=a,r=",
            "n,,n=,r=x",
            "y,,n=a,r=x",
            "p=tls,,n=a,r=x",
            "n,b,n=a,r=x",
            "n,,n=a=,r=x",
            "n,,n=a=2,r=x",
            "n,,n=a=\u{e4}\u{e4},r=x",
            "n,,r=x,n=a",
            "n,,n=a,r=\u{e4}",
            "n,,n=a,r=x,",
            "n,,n=a\0,r=x",
        ] {
            assert_eq!(ClientFirst::parse(bad), None, "{bad}");
        }
        for bad in ["", "c=biws", "c=biws,r=x", "r=x,c=biws,p=", "c=biws,p=x", "c=biws,r=,p=x"] {
            assert_eq!(ClientFinal::parse(bad), None, "{bad}");
        }
    }
}

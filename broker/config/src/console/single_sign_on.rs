//! The settings of the console's single sign-on. The provider is not contacted, so that a broker starts while
//! it is down.

use std::net::IpAddr;

use security::Secret;
use security::sasl::settings::SingleSignOn;
use security::web;

use crate::keys::*;
use crate::listeners::Listener;
use crate::upstream::Node;

/// `listener` is the console's.
pub(super) fn read(
    node: &Node<'_>,
    listener: &Listener,
    warnings: &mut Vec<String>,
) -> Result<Option<SingleSignOn>, String> {
    let text = |key: Key<Option<String>>| node.values.get(key).filter(|it| !it.is_empty());
    let Some(client_id) = text(CONSOLE_OIDC_CLIENT_ID) else {
        let others = [
            CONSOLE_OIDC_CLIENT_SECRET,
            CONSOLE_OIDC_REDIRECT_URL,
            CONSOLE_OIDC_ISSUER,
            CONSOLE_OIDC_AUDIENCE,
        ];
        let given = others.into_iter().find(|key| text(*key).is_some());
        return given.map_or(Ok(None), |key| Err(format!("`{key}` needs `{CONSOLE_OIDC_CLIENT_ID}`")));
    };
    let Some(bearer) = node.sasl.get(&listener.name).and_then(|sasl| sasl.oauthbearer.as_ref()) else {
        return Err(format!(
            "single sign-on needs OAUTHBEARER, which listener {} does not offer; enable it there, or set \
             `{CONSOLE_LISTENER}`",
            listener.name
        ));
    };
    let settings = SingleSignOn {
        // It may differ from the tokens' issuer, as that of Entra ID does from its version 1 tokens.
        issuer: text(CONSOLE_OIDC_ISSUER).unwrap_or_else(|| bearer.issuer.clone()),
        token_issuer: bearer.issuer.clone(),
        https: bearer.https.clone(),
        client_id,
        client_secret: Secret(text(CONSOLE_OIDC_CLIENT_SECRET)),
        redirect_url: text(CONSOLE_OIDC_REDIRECT_URL).unwrap_or_default(),
        scopes: node.values.get(CONSOLE_OIDC_SCOPES),
        audience: text(CONSOLE_OIDC_AUDIENCE),
    };
    check(&settings, node.values.get(HTTP_TLS), warnings)?;
    if node.values.get(AUTHORIZER_CLASS_NAME).is_empty() {
        let changes = if node.values.get(CONSOLE_WRITES) { " and delete topics" } else { "" };
        warnings.push(format!(
            "the console has single sign-on but no authorizer, so everybody who can sign in at the provider \
             can read all records{changes}; set `{AUTHORIZER_CLASS_NAME}` and add ACLs"
        ));
    }
    Ok(Some(settings))
}

fn check(settings: &SingleSignOn, uses_tls: bool, warnings: &mut Vec<String>) -> Result<(), String> {
    let SingleSignOn { issuer, redirect_url, scopes, .. } = settings;
    for (key, url, owner) in
        [(CONSOLE_OIDC_ISSUER, issuer, "provider"), (CONSOLE_OIDC_REDIRECT_URL, redirect_url, "console")]
    {
        let Some(host) = host(url) else {
            return Err(format!(
                "single sign-on needs `{key}` to be the {owner}'s http: or https: URL, without a user, a \
                 query or a fragment"
            ));
        };
        let is_loopback = host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
        if !web::is_https(url) && !is_loopback {
            warnings.push(format!("the console's single sign-on is not encrypted: `{key}` should be https:"));
        }
    }
    // The page loads its files by relative paths.
    let is_page = redirect_url.ends_with('/') || redirect_url.matches('/').count() == 2;
    Err(if issuer.contains("/.well-known/") {
        format!("`{CONSOLE_OIDC_ISSUER}` must end before `/.well-known/`")
    } else if !is_page {
        format!("`{CONSOLE_OIDC_REDIRECT_URL}` is the console's own page, so its path must end with `/`")
    } else if uses_tls && !web::is_https(redirect_url) {
        format!("with `{HTTP_TLS}`, `{CONSOLE_OIDC_REDIRECT_URL}` must be an https: URL")
    } else if scopes.is_empty() {
        format!("`{CONSOLE_OIDC_SCOPES}` is empty")
    } else {
        return Ok(());
    })
}

/// Returns `None` unless the URL has only a web scheme, a host, a port and a path.
pub(super) fn host(url: &str) -> Option<&str> {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    let authority = rest.split('/').next()?;
    let host = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
        Some((host, port)) => port.parse::<u16>().ok().map(|_| host)?,
        None => authority,
    };
    let is_plain = rest.chars().all(|it| it.is_ascii_graphic() && !"?#\\*".contains(it));
    (is_plain && !host.is_empty() && !host.contains('@')).then(|| host.trim_matches(['[', ']']))
}

#[cfg(test)]
mod tests {
    use crate::console::tests::load;
    use crate::disclosure;

    const WORKING: &str = "console=true listeners=SASL_PLAINTEXT://:1 sasl.enabled.mechanisms=OAUTHBEARER \
        sasl.oauthbearer.jwks.endpoint.url=file:/keys sasl.oauthbearer.expected.issuer=https://idp.example/ \
        sasl.oauthbearer.expected.audience=kafka console_oidc_client_id=console \
        console_oidc_redirect_url=https://kafka.example:8443/console/";

    /// `change` replaces the setting of that name in a configuration that works.
    fn changed(change: &str) -> Result<crate::Config, String> {
        let name = change.split_inclusive('=').next().unwrap();
        let others: Vec<_> = WORKING.split_whitespace().filter(|it| !it.starts_with(name)).collect();
        load(false, &format!("{} {change}", others.join(" "))).map_err(|error| error.to_string())
    }

    #[test]
    fn the_issuer_is_that_of_the_listener_and_the_redirect_host_is_accepted() {
        let console = load(false, WORKING).unwrap().console;
        assert_eq!(console.single_sign_on.unwrap().issuer, "https://idp.example/");
        assert_eq!(console.hosts, ["kafka.example"]);
        for (issuer, is_warned) in [("http://idp:8080", true), ("http://[::1]:8080/a", false)] {
            let config = changed(&format!("console_oidc_issuer={issuer}")).unwrap();
            assert_eq!(config.console.single_sign_on.unwrap().issuer, issuer);
            assert_eq!(config.warnings.iter().any(|it| it.contains("is not encrypted")), is_warned);
        }
    }

    #[test]
    fn a_missing_authorizer_is_a_warning() {
        let warning =
            |change| changed(change).unwrap().warnings.into_iter().find(|it| it.contains("no authorizer"));
        assert!(warning("console_writes=false").unwrap().contains("can read all records;"));
        assert!(warning("console_writes=true").unwrap().contains("and delete topics"));
        assert_eq!(
            warning("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            None
        );
    }

    #[test]
    fn settings_that_cannot_work_are_refused() {
        for (change, reason) in [
            ("console_oidc_client_id=", "`console_oidc_redirect_url` needs `console_oidc_client_id`"),
            ("sasl.enabled.mechanisms=SCRAM-SHA-256", "needs OAUTHBEARER"),
            ("listeners=PLAINTEXT://:1", "needs OAUTHBEARER"),
            ("sasl.oauthbearer.expected.issuer=name", "needs `console_oidc_issuer`"),
            ("console_oidc_issuer=https://user@idp.example", "needs `console_oidc_issuer`"),
            ("console_oidc_issuer=https://idp.example/.well-known/openid-configuration", "must end before"),
            ("console_oidc_redirect_url=", "needs `console_oidc_redirect_url`"),
            ("console_oidc_redirect_url=https://kafka.example/#/", "needs `console_oidc_redirect_url`"),
            ("console_oidc_redirect_url=https://kafka.example:x/", "needs `console_oidc_redirect_url`"),
            ("console_oidc_redirect_url=https://kafka.example/callback", "must end with `/`"),
            ("console_oidc_redirect_url=http://localhost http_tls=true http_listen=:2", "must be an https:"),
            ("console_oidc_scopes=", "is empty"),
        ] {
            let error = changed(change).map(drop).unwrap_err();
            assert!(error.contains(reason), "{change}: {error}");
        }
    }

    #[test]
    fn the_client_secret_is_not_shown() {
        let config = changed("console_oidc_client_secret=geheim").unwrap();
        assert!(!format!("{:?} {:?}", config.console, disclosure::settings(&config)).contains("geheim"));
        let error =
            changed("console_oidc_audience=aconsole_oidc_client_secret=geheim").map(drop).unwrap_err();
        assert!(error.contains("continues into") && !error.contains("geheim"), "{error}");
    }
}

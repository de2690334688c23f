//! Obtains an OAUTHBEARER token, configured by Kafka's client properties.

use std::time::Duration;

use security::java_options::JavaOptions;
use security::sasl::Mechanism;
use security::sasl::credentials::client_entry;
use security::tls::settings::SslSettings;
use security::web;

use super::ClientProperties;

const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const TIMEOUT: Duration = Duration::from_secs(10);

/// Fetches the token, blocking. A `file:` URL names a file that contains the token. Any other URL is called
/// with the client credentials grant (RFC 6749, 4.4).
pub(super) fn token(properties: &ClientProperties) -> Result<String, String> {
    let url = properties
        .get(URL)
        .ok_or_else(|| format!("`{URL}` is not set; OAUTHBEARER needs it to obtain a token"))?;
    if url.starts_with("file:") {
        return web::read(url, &SslSettings::default(), TIMEOUT);
    }
    let java = JavaOptions::of_process();
    let setting = properties.get("sasl.jaas.config");
    let entry = client_entry(Mechanism::OauthBearer, setting, &java)?.unwrap_or_default();
    // Kafka: the new property names take precedence over the JAAS options that they replace.
    let find = |name: &str, old: &str| {
        let new = properties.get(&format!("sasl.oauthbearer.{name}"));
        new.or_else(|| entry.option(old)).map(str::to_owned)
    };
    let needed = |name: &str, old| {
        find(name, old)
            .ok_or_else(|| format!("`sasl.oauthbearer.{name}` is missing; it is required to request a token"))
    };
    let id = needed("client.credentials.client.id", "clientId")?;
    let secret = needed("client.credentials.client.secret", "clientSecret")?;
    let scope = find("scope", "scope");
    let mut form = vec![("grant_type", "client_credentials")];
    form.extend(scope.as_deref().map(|scope| ("scope", scope)));
    let https = entry.https_settings(&java)?;
    let request = web::TokenRequest { url, https: &https, basic: Some((id, secret)), form, timeout: TIMEOUT };
    request.tokens().map(|it| it.access).map_err(|error| error.to_string())
}

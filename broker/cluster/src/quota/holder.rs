//! Finds the quota that applies to a user and a client id.

use core::net::IpAddr;
use std::collections::BTreeMap;

use super::QuotaType;
use crate::metadata::security::QuotaEntity;

/// All configured quotas, as stored in the image.
type Quotas = BTreeMap<QuotaEntity, BTreeMap<String, f64>>;

/// The clients that share a limit. An empty field matches all, so a user's limit covers all its client ids
/// together.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Holder {
    pub user: Box<str>,
    pub client_id: Box<str>,
}

/// A rate per second, shared by all clients of the holder.
#[derive(Clone, Debug, PartialEq)]
pub struct Limit {
    pub holder: Holder,
    pub rate: f64,
}

/// Client ids that are equal in this many leading characters share a limit.
const CLIENT_ID_MAX: usize = 256;
const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";
/// The key of the per-IP quota in AlterClientQuotas.
pub(crate) const CONNECTION_CREATION_RATE: &str = "connection_creation_rate";

/// Whether any user or client id quota is set.
pub fn are_set(quotas: &Quotas) -> bool {
    quotas.values().any(|limits| QuotaType::ALL.iter().any(|of| limits.contains_key(of.key())))
}

/// The applicable limit: the first that is set among Kafka's eight precedence levels.
pub fn find(quotas: &Quotas, of: QuotaType, user: &str, client_id: &str) -> Option<Limit> {
    let rate = |user: Option<Option<&str>>, client_id: Option<Option<&str>>| {
        let part = |kind: &str, name: Option<&str>| (kind.to_owned(), name.map(str::to_owned));
        // Sorted by entity type, as in the image.
        let entity: QuotaEntity = client_id
            .map(|name| part(CLIENT_ID, name))
            .into_iter()
            .chain(user.map(|name| part(USER, name)))
            .collect();
        quotas.get(&entity)?.get(of.key()).copied()
    };
    let (one, each) = (Some(Some(user)), Some(None));
    // Kafka: client id quotas do not apply to an empty client id.
    let client = (!client_id.is_empty()).then_some(Some(client_id));
    let by_client = |user, name: Option<Option<&str>>| client.and_then(|_| rate(user, name));
    let limit = |rate, user: &str, client_id: &str| {
        // Client ids can be arbitrarily long, and holders are kept in memory.
        let client_id = client_id.chars().take(CLIENT_ID_MAX).collect::<String>();
        Limit { holder: Holder { user: user.into(), client_id: client_id.into() }, rate }
    };
    let of_both = |rate| limit(rate, user, client_id);
    let of_user = |rate| limit(rate, user, "");
    let of_client = |rate| limit(rate, "", client_id);
    by_client(one, client)
        .or_else(|| by_client(one, each))
        .map(of_both)
        .or_else(|| rate(one, None).map(of_user))
        .or_else(|| by_client(each, client).or_else(|| by_client(each, each)).map(of_both))
        .or_else(|| rate(each, None).map(of_user))
        .or_else(|| by_client(None, client).or_else(|| by_client(None, each)).map(of_client))
}

/// The connections per second that an address may open, or `None` if unlimited.
pub fn address_limit(quotas: &Quotas, address: IpAddr) -> Option<f64> {
    let rate = |name: Option<String>| {
        quotas.get(&vec![(IP.to_owned(), name)])?.get(CONNECTION_CREATION_RATE).copied()
    };
    // The configured address need not be in canonical form.
    let other_forms = || {
        let is_same = |name: &Option<String>| name.as_deref().and_then(|it| it.parse().ok()) == Some(address);
        let mut all = quotas
            .iter()
            .filter(|(entity, _)| matches!(&entity[..], [(kind, name)] if kind == IP && is_same(name)));
        all.find_map(|(_, limits)| limits.get(CONNECTION_CREATION_RATE).copied())
    };
    rate(Some(address.to_string())).or_else(other_forms).or_else(|| rate(None))
}

#[cfg(test)]
mod tests {
    use super::*;

    type Pairs<'a> = &'a [(&'a str, Option<&'a str>)];

    fn quotas(all: &[(Pairs<'_>, &str, f64)]) -> Quotas {
        let mut quotas = Quotas::new();
        for (entity, key, rate) in all {
            let entity = entity.iter().map(|(kind, name)| ((*kind).to_owned(), name.map(str::to_owned)));
            quotas.entry(entity.collect()).or_default().insert((*key).to_owned(), *rate);
        }
        quotas
    }

    /// The rate and its holder.
    fn found(quotas: &Quotas, user: &str, client_id: &str) -> Option<(f64, String)> {
        let limit = find(quotas, QuotaType::Produce, user, client_id)?;
        Some((limit.rate, format!("{}/{}", limit.holder.user, limit.holder.client_id)))
    }

    #[test]
    fn quotas_apply_in_kafkas_order_of_precedence() {
        const KEY: &str = "producer_byte_rate";
        let (alice, app) = (Some("alice"), Some("app"));
        let mut all: Vec<(Pairs<'_>, &str, f64)> = vec![
            (&[("client-id", None)], KEY, 8.0),
            (&[("client-id", Some("app"))], KEY, 7.0),
            (&[("user", None)], KEY, 6.0),
            (&[("client-id", None), ("user", None)], KEY, 5.0),
            (&[("client-id", Some("app")), ("user", None)], KEY, 4.0),
            (&[("user", Some("alice"))], KEY, 3.0),
            (&[("client-id", None), ("user", Some("alice"))], KEY, 2.0),
            (&[("client-id", Some("app")), ("user", Some("alice"))], KEY, 1.0),
        ];
        let shared = ["alice/app", "alice/app", "alice/", "alice/app", "alice/app", "alice/", "/app", "/app"];
        for (at, shared) in (1..).zip(shared) {
            let quotas = quotas(&all);
            assert_eq!(
                found(&quotas, alice.unwrap(), app.unwrap()),
                Some((f64::from(at), shared.to_owned()))
            );
            assert_eq!(find(&quotas, QuotaType::Fetch, "alice", "app"), None, "quota types are independent");
            all.pop();
        }
    }

    #[test]
    fn empty_client_id_gets_only_user_quotas() {
        let of_clients: Pairs<'_> = &[("client-id", None)];
        let of_both: Pairs<'_> = &[("client-id", None), ("user", None)];
        let key = "producer_byte_rate";
        let mut all = vec![(of_clients, key, 1.0), (of_both, key, 2.0)];
        assert_eq!(found(&quotas(&all), "alice", ""), None);
        all.push((&[("user", None)], key, 3.0));
        assert_eq!(found(&quotas(&all), "alice", ""), Some((3.0, "alice/".to_owned())));
    }

    #[test]
    fn ip_quota_matches_any_notation_or_uses_the_default() {
        let key = "connection_creation_rate";
        let all = quotas(&[
            (&[("ip", Some("10.0.0.1"))], key, 1.0),
            (&[("ip", Some("2001:DB8:0::1"))], key, 2.0),
            (&[("ip", None)], key, 3.0),
        ]);
        for (address, rate) in [("10.0.0.1", 1.0), ("2001:db8::1", 2.0), ("10.0.0.2", 3.0)] {
            assert_eq!(address_limit(&all, address.parse().unwrap()), Some(rate), "{address}");
        }
        assert_eq!(address_limit(&Quotas::new(), "10.0.0.1".parse().unwrap()), None);
        assert!(!are_set(&all), "only IP quotas are set");
    }
}

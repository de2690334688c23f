//! Which series the caller of `/metrics` may see. The labels decide, so a new metric that names a topic, a
//! group or a client needs nothing more. This runs outside the cores, on an immutable image.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use cluster::access::{Authorizer, ClientIdentity, Operation, Principal, Resource, UserGroups};
use cluster::metadata::Image;

use super::exposition::OTHER;

pub enum Viewer {
    /// Sees every series.
    Unrestricted,
    /// Sees no names. The ACLs of `User:ANONYMOUS` do not apply: it is often a super user for the sake of an
    /// internal listener, which this caller cannot reach.
    Anonymous,
    /// Sees the names that it may describe.
    User(Box<UserAccess>),
}

pub struct UserAccess {
    authorizer: Authorizer,
    image: Arc<Image>,
    principal: Principal,
    address: IpAddr,
    /// Kafka: the Java consumer reports a topic with underscores for its dots.
    hidden_aliases: OnceCell<BTreeSet<String>>,
}

impl Viewer {
    pub(crate) fn user(
        authorizer: Authorizer,
        image: Arc<Image>,
        principal: Principal,
        address: IpAddr,
    ) -> Self {
        Self::User(Box::new(UserAccess {
            authorizer,
            image,
            principal,
            address,
            hidden_aliases: OnceCell::new(),
        }))
    }

    /// Whether it may see a series with this label, of the broker's own or pushed by a client.
    pub(super) fn may_see(&self, label: &str, value: &str) -> bool {
        let resource = match (label, value) {
            // These are sums, which name nobody.
            ("topic" | "user", OTHER) | ("user" | "client_id", "") => return true,
            ("topic", _) => Resource::topic(value),
            ("group" | "group_id", _) => Resource::group(value),
            ("transactional_id", _) => Resource::transactional_id(value),
            ("user" | "client_id" | "client_instance_id", _) => Resource::CLUSTER,
            _ => return true,
        };
        match self {
            Self::Unrestricted => true,
            Self::Anonymous => false,
            Self::User(user) => {
                user.may_describe(resource) && !(label == "topic" && user.is_hidden_alias(value))
            }
        }
    }
}

impl UserAccess {
    fn may_describe(&self, resource: Resource<'_>) -> bool {
        let Self { authorizer, image, principal, address, .. } = self;
        let client = ClientIdentity { principal, groups: &UserGroups::None, address: *address };
        authorizer.authorize(&image.security.acls, client, Operation::Describe, resource).allows()
    }

    fn is_hidden_alias(&self, topic: &str) -> bool {
        let find_aliases = || {
            let dotted = self.image.topics.iter().map(|it| &*it.name).filter(|name| name.contains('.'));
            let hidden = dotted.filter(|name| !self.may_describe(Resource::topic(name)));
            hidden.map(|name| name.replace('.', "_")).collect()
        };
        topic.contains('_') && self.hidden_aliases.get_or_init(find_aliases).contains(topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::registry;

    /// A new label fails this test until it is hidden or declared to name nothing that ACLs protect.
    #[test]
    fn only_known_labels_are_public() {
        const PUBLIC: &str = "cause core dir error follower gateway listener mode node_id operation optimized \
            partition phase process_role quota request role software state type use version voter witness";
        for label in registry::all().flat_map(|it| it.source.labels()) {
            let is_public = PUBLIC.split(' ').any(|it| it == *label);
            assert_eq!(Viewer::Anonymous.may_see(label, "name"), is_public, "{label}");
        }
    }
}

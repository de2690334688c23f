//! Command line options that select the resources of ACLs.

use client::admin::acls::any_acl;
use cluster::access::{ANY, CLUSTER_NAME, MATCH, PatternType, ResourceType, WILDCARD};
use protocol::messages::delete_acls_request::DeleteAclsFilter;

use crate::subjects::subject;

#[derive(clap::Args)]
pub(super) struct Resources {
    /// A topic, or '*' for all topics
    #[arg(long, value_name = "TOPIC")]
    topic: Vec<String>,
    /// A consumer, share or streams group, or '*' for all groups
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,
    /// A subject of the schema registry, or '*' for all subjects; short for the topic _schemas/SUBJECT
    #[arg(long, value_name = "SUBJECT", value_parser = subject_resource)]
    subject: Vec<String>,
    /// The cluster resource
    #[arg(long)]
    cluster: bool,
    /// A transactional ID, or '*' for all
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// A delegation token, or '*' for all
    #[arg(long, value_name = "TOKEN")]
    delegation_token: Vec<String>,
    /// A user principal, for ACLs on that user's delegation tokens
    #[arg(long, value_name = "PRINCIPAL")]
    user_principal: Vec<String>,
    /// How resource names are matched: `literal` for the exact name, `prefixed` for all names with that
    /// prefix. To list and remove, also `any` for either type, and `match` for all ACLs that apply to a
    /// resource of that name
    #[arg(long, value_enum, default_value_t = Pattern::Literal, value_name = "TYPE")]
    pub(super) resource_pattern_type: Pattern,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Pattern {
    Literal,
    Prefixed,
    Any,
    Match,
}

impl Pattern {
    pub(super) fn code(self) -> i8 {
        match self {
            Self::Literal => PatternType::Literal.code(),
            Self::Prefixed => PatternType::Prefixed.code(),
            Self::Any => ANY,
            Self::Match => MATCH,
        }
    }
}

impl Resources {
    /// Returns the type and name of each selected resource.
    pub(super) fn all(&self) -> Vec<(ResourceType, &str)> {
        let named = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Topic, &self.subject),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
            (ResourceType::DelegationToken, &self.delegation_token),
            (ResourceType::User, &self.user_principal),
        ];
        let named =
            named.into_iter().flat_map(|(kind, names)| names.iter().map(move |it| (kind, it.as_str())));
        named.chain(self.cluster.then_some((ResourceType::Cluster, CLUSTER_NAME))).collect()
    }

    pub(super) fn has_topic_without_group(&self) -> bool {
        !self.topic.is_empty() && self.group.is_empty()
    }

    pub(super) fn is_subject(&self, kind: ResourceType, name: &str) -> bool {
        kind == ResourceType::Topic && self.subject.iter().any(|it| it == name)
    }

    /// Kafka's wildcard is a whole name, so all subjects are a prefix.
    pub(super) fn pattern_of(&self, kind: ResourceType, name: &str) -> Pattern {
        match self.resource_pattern_type {
            Pattern::Literal if name == SUBJECT_PREFIX && self.is_subject(kind, name) => Pattern::Prefixed,
            pattern => pattern,
        }
    }

    /// Returns one filter per selected resource, or a filter that matches everything if none is selected.
    pub(super) fn filters(&self) -> Vec<DeleteAclsFilter> {
        let filters = self.all().into_iter().map(|(kind, name)| DeleteAclsFilter {
            resource_type_filter: kind.code(),
            resource_name_filter: Some(name.to_owned()),
            // The cluster resource has only one name, so its pattern type does not matter.
            pattern_type_filter: match kind {
                ResourceType::Cluster => ANY,
                _ => self.pattern_of(kind, name).code(),
            },
            ..any_acl()
        });
        let filters: Vec<_> = filters.collect();
        if filters.is_empty() { vec![any_acl()] } else { filters }
    }
}

fn subject_resource(text: &str) -> Result<String, String> {
    // The broker names a subject of the default context without that context.
    let subject = subject(text.strip_prefix(":.:").unwrap_or(text))?;
    if text.ends_with(":*") {
        return Err(
            "for all subjects of a context, use :.NAME: with --resource-pattern-type prefixed".to_owned()
        );
    }
    Ok(format!("{SUBJECT_PREFIX}{}", if text == WILDCARD { "" } else { &subject }))
}

const SUBJECT_PREFIX: &str = "_schemas/";

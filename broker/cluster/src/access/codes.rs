//! Kafka's ACL operations, resource types, pattern types and permission types, with their wire codes.

/// Defines an enum with wire codes and Kafka's names. `from_code` returns `None` for any other code.
macro_rules! coded_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$of:meta])* $variant:ident = $code:literal $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name { $($(#[$of])* $variant = $code,)* }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            pub fn from_code(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|it| it.code() == code)
            }

            pub const fn code(self) -> i8 {
                self as i8
            }

            /// Kafka's name for the value.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }
        }
    };
}

coded_enum! {
    /// The operation of a request or an ACL.
    Operation {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

coded_enum! {
    ResourceType {
        Topic = 2 "TOPIC",
        Group = 3 "GROUP",
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        User = 7 "USER",
    }
}

coded_enum! {
    /// How an ACL's resource name is matched.
    PatternType {
        /// The resource with that name, or all resources if the name is `*`.
        Literal = 3 "LITERAL",
        /// The resources whose names start with the prefix.
        Prefixed = 4 "PREFIXED",
    }
}

coded_enum! {
    PermissionType {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

/// Codes used only in filters: `ANY` matches every value, `MATCH` every pattern that applies to a name.
pub const ANY: i8 = 1;
pub const MATCH: i8 = 2;

/// The name of the only cluster resource.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// Matches any host and, as a literal name, any resource.
pub const WILDCARD: &str = "*";

impl Operation {
    /// Whether allowing this operation also allows `other`. Kafka: denying it does not deny `other`.
    pub(super) fn implies(self, other: Self) -> bool {
        match other {
            _ if self == other || self == Self::All => true,
            Self::Describe => matches!(self, Self::Read | Self::Write | Self::Delete | Self::Alter),
            Self::DescribeConfigs => self == Self::AlterConfigs,
            _ => false,
        }
    }
}

impl ResourceType {
    /// The operations valid for this resource type, reported to clients in the authorized-operations bit
    /// field.
    pub fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Self::Topic => &[Read, Write, Create, Describe, Delete, Alter, DescribeConfigs, AlterConfigs],
            Self::Group => &[Read, Describe, Delete, DescribeConfigs, AlterConfigs],
            Self::Cluster => {
                &[Create, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite, Alter, Describe]
            }
            Self::TransactionalId => &[Describe, Write, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}

/// A resource to authorize access to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a> {
    pub kind: ResourceType,
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    pub const CLUSTER: Resource<'static> = Resource { kind: ResourceType::Cluster, name: CLUSTER_NAME };

    pub const fn topic(name: &'a str) -> Self {
        Self { kind: ResourceType::Topic, name }
    }

    pub const fn group(name: &'a str) -> Self {
        Self { kind: ResourceType::Group, name }
    }

    pub const fn transactional_id(name: &'a str) -> Self {
        Self { kind: ResourceType::TransactionalId, name }
    }
}

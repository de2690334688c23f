//! The records of `_schemas`. Fields are declared in the order in which Confluent writes them.
//!
//! Millstream's own records have a `NOOP` key with an additional field, so that other registries skip them.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::association::AssociationKey;
use crate::content::Content;
use crate::json::{self, nullable};
use crate::subject::Subject;
use crate::versions::VersionKey;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

/// The meaning of a key, which registries spell in different ways.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Schema(VersionKey),
    Config(Subject),
    Mode(Subject),
    /// Soft-deletes the versions up to a number.
    DeleteSubject(Subject),
    /// Forgets the soft-deleted versions.
    ClearSubject(Subject),
    Context(Subject),
    /// The highest id of a context, once no version has it.
    IdMark(Subject),
    Association(AssociationKey),
    Noop,
}

/// In Redpanda's keys: the node that wrote the record, and the offset at which it expected it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sequence {
    pub node: i64,
    pub offset: i64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct KeyFields<'a> {
    #[serde(borrow)]
    keytype: Cow<'a, str>,
    #[serde(skip_serializing_if = "Subject::is_default_context")]
    subject: Subject,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    #[serde(skip_deserializing)]
    magic: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    id_mark: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    association: Option<AssociationKey>,
    #[serde(skip_serializing)]
    seq: Option<i64>,
    #[serde(skip_serializing)]
    node: Option<i64>,
}

impl Key {
    pub(crate) fn decode(bytes: &[u8]) -> Option<(Self, Option<Sequence>)> {
        let fields: KeyFields<'_> = serde_json::from_slice(bytes).ok()?;
        let subject = fields.subject;
        let key = match &*fields.keytype {
            "SCHEMA" => Self::Schema(VersionKey { subject, version: fields.version.filter(|it| *it > 0)? }),
            "CONFIG" => Self::Config(subject),
            "MODE" => Self::Mode(subject),
            "DELETE_SUBJECT" => Self::DeleteSubject(subject),
            "CLEAR_SUBJECT" => Self::ClearSubject(subject),
            "CONTEXT" => Self::Context(Subject::of_context(&fields.context?)?),
            "NOOP" => match fields.id_mark {
                Some(context) => Self::IdMark(Subject::of_context(&context)?),
                None => fields.association.map_or(Self::Noop, Self::Association),
            },
            _ => return None,
        };
        Some((key, fields.node.zip(fields.seq).map(|(node, offset)| Sequence { node, offset })))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let of = |keytype: &'static str| KeyFields { keytype: keytype.into(), ..KeyFields::default() };
        let fields = match self.clone() {
            Self::Schema(VersionKey { subject, version }) => {
                KeyFields { subject, version: Some(version), magic: 1, ..of("SCHEMA") }
            }
            Self::Config(subject) => KeyFields { subject, ..of("CONFIG") },
            Self::Mode(subject) => KeyFields { subject, ..of("MODE") },
            Self::DeleteSubject(subject) => KeyFields { subject, ..of("DELETE_SUBJECT") },
            Self::ClearSubject(subject) => KeyFields { subject, ..of("CLEAR_SUBJECT") },
            Self::Context(it) => KeyFields {
                tenant: Some(TENANT.into()),
                context: Some(it.context_name().into()),
                ..of("CONTEXT")
            },
            Self::IdMark(it) => KeyFields { id_mark: Some(it.context_name().into()), ..of("NOOP") },
            Self::Association(key) => KeyFields { association: Some(key), ..of("NOOP") },
            Self::Noop => of("NOOP"),
        };
        json::print(&fields).into_bytes()
    }

    /// Encodes the value for this key, which starts by repeating the key's fields.
    pub(crate) fn encode_value(&self, rest: &impl Serialize) -> Vec<u8> {
        #[derive(Serialize)]
        struct Joined<A, B> {
            #[serde(flatten)]
            first: A,
            #[serde(flatten)]
            rest: B,
        }
        #[derive(Serialize)]
        #[serde(untagged)]
        enum Repeated<'a> {
            Version(&'a VersionKey),
            Subject { subject: &'a Subject },
            Context { tenant: &'a str, context: &'a str },
        }
        let first = match self {
            Self::Schema(key) => Some(Repeated::Version(key)),
            Self::Config(it) | Self::Mode(it) | Self::DeleteSubject(it) | Self::ClearSubject(it) => {
                (!it.is_default_context()).then_some(Repeated::Subject { subject: it })
            }
            Self::Context(it) => Some(Repeated::Context { tenant: TENANT, context: it.context_name() }),
            Self::IdMark(_) | Self::Association(_) | Self::Noop => None,
        };
        json::print(&Joined { first, rest }).into_bytes()
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SchemaValue {
    pub id: i32,
    #[serde(flatten)]
    pub content: Arc<Content>,
    #[serde(default, deserialize_with = "nullable")]
    pub deleted: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct DeleteSubjectValue {
    /// Redpanda omits it, which means all versions.
    pub version: Option<i32>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct IdValue {
    pub id: i32,
}

const TENANT: &str = "default";

//! Turns the rows of a settings table into typed keys.

use std::fmt;
use std::marker::PhantomData;

use self::types::*;
use crate::setting::{Default, Kind, Setting, Value};

/// Declares a table, and the module `keys` with its keys. Each row has one of these forms:
///
/// - `row;` for a setting that is not read here
/// - `row => KEY: Type;` for one that is read with `values.get(KEY)`
/// - `row => KEY: Type, field;` for one that is also `config.field`
///
/// A [`FieldType`] that does not match its row is a compile error.
macro_rules! table {
    ($table:ident: $row_type:ty; $($row:expr $(=> $key:ident: $type:ty $(, $field:ident)?)?;)*) => {
        #[allow(unreachable_pub, reason = "only some tables are exported")]
        pub const $table: &[$row_type] = &[$($row),*];

        // A module of its own, because in a table `String` is a kind and not a type.
        pub(crate) mod keys {
            use crate::table::types::*;

            $($(pub const $key: Key<$type> = {
                use super::*;
                const SETTING: crate::setting::Setting = $row.setting;
                Key::new(&SETTING)
            };)?)*
        }

        /// Hands this table's fields to `gather!`.
        macro_rules! fields {
            ($tables:tt $found:tt) => { gather! { $tables $found $($($($field: $type = $key,)?)?)* } };
        }
        pub(crate) use fields;
    };
}

pub(crate) use table;

/// The types that a row can name.
pub(crate) mod types {
    pub(crate) use std::path::PathBuf;
    pub(crate) use std::time::Duration;

    pub(crate) use super::Key;
    pub(crate) use crate::choices::{AuditLog, CommitPolicy, Durability, MigrationPolicy};
}

/// A setting whose value is a `T`. It is displayed as the setting's name.
pub struct Key<T> {
    pub name: &'static str,
    setting: &'static Setting,
    value_type: PhantomData<fn() -> T>,
}

impl<T: FieldType> Key<T> {
    pub(crate) const fn new(setting: &'static Setting) -> Self {
        let mut at = 0;
        while at < T::KINDS.len() && T::KINDS[at] as u8 != setting.kind as u8 {
            at += 1;
        }
        assert!(at < T::KINDS.len(), "the key's type does not match the kind of its row");
        assert!(T::IS_NULLABLE || !matches!(setting.default, Default::Null), "the key needs an `Option`");
        Self { name: setting.name, setting, value_type: PhantomData }
    }

    pub fn default_value(self) -> T {
        self.convert(self.setting.default_value().as_ref())
    }

    /// Returns the configured value, or else the default.
    pub fn read(self, given: Option<&Value>) -> T {
        if given.is_some() { self.convert(given) } else { self.default_value() }
    }

    fn convert(self, value: Option<&Value>) -> T {
        T::from_value(value).unwrap_or_else(|| panic!("`{self}` is unset or out of range"))
    }
}

impl<T> Clone for Key<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Key<T> {}

impl<T> AsRef<str> for Key<T> {
    fn as_ref(&self) -> &str {
        self.name
    }
}

impl<T> fmt::Display for Key<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name)
    }
}

/// The Rust type of a setting.
pub trait FieldType: Sized {
    const KINDS: &[Kind];
    /// Whether the type can stand for a setting without a value.
    const IS_NULLABLE: bool = false;

    /// Returns `None` if the type cannot represent the value.
    fn from_value(value: Option<&Value>) -> Option<Self>;
}

impl<T: FieldType> FieldType for Option<T> {
    const KINDS: &[Kind] = T::KINDS;
    const IS_NULLABLE: bool = true;

    fn from_value(value: Option<&Value>) -> Option<Self> {
        if value.is_some() { T::from_value(value).map(Some) } else { Some(None) }
    }
}

/// A list without a value is empty.
impl FieldType for Vec<String> {
    const KINDS: &[Kind] = &[Kind::List];
    const IS_NULLABLE: bool = true;

    fn from_value(value: Option<&Value>) -> Option<Self> {
        value.map_or(Some(Self::new()), |value| value.as_list().map(<[_]>::to_vec))
    }
}

macro_rules! field_types {
    ($($type:ty: $($kind:ident)|+, $convert:expr;)*) => {$(
        impl FieldType for $type {
            const KINDS: &[Kind] = &[$(Kind::$kind),+];

            fn from_value(value: Option<&Value>) -> Option<Self> {
                value.and_then($convert)
            }
        }
    )*};
}

field_types! {
    bool: Boolean, Value::as_bool;
    i32: Short | Int, integer;
    i64: Short | Int | Long, integer;
    u64: Short | Int | Long, integer;
    usize: Short | Int | Long, integer;
    Duration: Int | Long, |ms| integer(ms).map(Self::from_millis);
    f64: Double, Value::as_f64;
    String: String | Class | Password, |it| it.as_text().map(Self::from);
    PathBuf: String, |it| it.as_text().map(Self::from);
    AuditLog: String, |it| choice(it, [("off", Self::Off), ("denied", Self::Denied), ("all", Self::All)]);
    CommitPolicy: String, |it| choice(it, [
        ("auto", Self::Auto), ("serial", Self::Serial), ("overlapped", Self::Overlapped), ("spaced", Self::Spaced),
    ]);
    Durability: String, |it| choice(it, [("synced", Self::Synced), ("written", Self::Written)]);
    MigrationPolicy: String, |it| choice(it, [("disabled", Self::Disabled), ("upgrade", Self::Upgrade),
        ("downgrade", Self::Downgrade), ("bidirectional", Self::Bidirectional)]);
}

fn integer<T: TryFrom<i64>>(value: &Value) -> Option<T> {
    value.as_i64()?.try_into().ok()
}

fn choice<T, const N: usize>(value: &Value, choices: [(&str, T); N]) -> Option<T> {
    let text = value.as_text()?;
    choices.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(text)).map(|(_, chosen)| chosen)
}

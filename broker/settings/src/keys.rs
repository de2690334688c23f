//! The keys and the fields that the rows of all tables declare.

use crate::setting::Value;
use crate::table::types::*;
pub use crate::table::{FieldType, Key};

/// Visits each table, re-exports its keys, and then declares one struct with the fields of all of them.
macro_rules! gather {
    ([$($table:ident)::+, $($others:tt)*] [$($found:tt)*] $($new:tt)*) => {
        pub use crate::$($table)::+::keys::*;
        crate::$($table)::+::fields! { [$($others)*] [$($found)* $($new)*] }
    };
    ([] [$($found:tt)*] $($new:tt)*) => { gather! { $($found)* $($new)* } };
    ($($field:ident: $type:ty = $key:ident,)*) => {
        /// The settings that are used as they are. The row of each documents it.
        #[derive(Clone, Debug)]
        pub struct PlainSettings {
            $(pub $field: $type,)*
        }

        impl PlainSettings {
            /// `given` returns the configured value of the setting with a name.
            pub fn of<'a>(given: impl Fn(&str) -> Option<&'a Value>) -> Self {
                Self { $($field: $key.read(given($key.name)),)* }
            }
        }
    };
}

gather! {
    [
        own_settings, own_settings::plugins, broker_settings::groups, broker_settings::log,
        broker_settings::network, broker_settings::node, broker_settings::operation, broker_settings::remote,
        broker_settings::replication, broker_settings::security, broker_settings::topics,
        broker_settings::transactions,
    ]
    []
}

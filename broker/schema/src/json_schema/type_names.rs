//! The names of the keyword `type`.

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum JsonType {
    Null,
    Boolean,
    Integer,
    Number,
    String,
    Array,
    Object,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct JsonTypeSet(u8);

impl JsonType {
    const ALL: [Self; 7] =
        [Self::Null, Self::Boolean, Self::Integer, Self::Number, Self::String, Self::Array, Self::Object];

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self == other || [self, other].iter().all(|it| matches!(it, Self::Integer | Self::Number))
    }

    pub(super) fn name(self) -> &'static str {
        ["null", "boolean", "integer", "number", "string", "array", "object"][self as usize]
    }
}

impl JsonTypeSet {
    pub(super) fn insert(self, kind: JsonType) -> Self {
        Self(self.0 | 1 << kind as u8)
    }

    pub(super) fn contains(self, kind: JsonType) -> bool {
        self.0 >> kind as u8 & 1 == 1
    }

    pub(super) fn len(self) -> u32 {
        self.0.count_ones()
    }

    pub(super) fn iter(self) -> impl Iterator<Item = JsonType> {
        JsonType::ALL.into_iter().filter(move |it| self.contains(*it))
    }
}

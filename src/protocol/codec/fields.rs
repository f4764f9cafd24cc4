//! Describes the fields of messages, in the notation of Kafka's message definitions: `[3+]` means version 3
//! and later.
//!
//! The table of requests ([`crate::apis`]) uses it for messages of the crate `kafka-protocol`,
//! [`super::message`] for those that this module reads and writes itself. The guard validates requests with
//! it.

use super::message::Wire;

/// One field of a message.
#[derive(Debug, Clone, Copy)]
pub struct Field {
    /// Its name in Kafka's protocol guide, or a shorter one.
    pub name: &'static str,
    /// Versions that have it, not as a tagged field.
    pub versions: Versions,
    /// Versions in which it may be null.
    pub nullable: Versions,
    /// Its tag, if it is a tagged field in some versions.
    pub tag: Option<u32>,
    /// Those versions.
    pub tagged: Versions,
    /// Its type.
    pub kind: Kind,
}

/// The wire type of a field.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// This many bytes.
    Fixed(usize),
    /// A length (i16, or compact) and a string.
    String,
    /// A length (i32, or compact) and bytes. Also used for record batches, which the guard does not parse.
    Bytes,
    /// A count (i32, or compact) and elements of this many bytes.
    FixedArray(usize),
    /// A count and strings.
    StringArray,
    /// Fields; if nullable, after a marker byte.
    Struct(&'static [Field]),
    /// A count and structs.
    StructArray(&'static [Field]),
}

/// A range of versions, both ends included. Empty if `min > max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Versions {
    /// The first.
    pub min: i16,
    /// The last.
    pub max: i16,
}

impl Field {
    /// A field with the type `T` of a [`super::message::message`].
    pub const fn of<T: Wire>(name: &'static str, versions: Versions) -> Self {
        let nullable = if T::NULLABLE { Versions::ALL } else { Versions::NONE };
        Self { name, versions, nullable, tag: None, tagged: Versions::NONE, kind: T::KIND }
    }

    /// Whether messages of `version` have it, not as a tagged field.
    #[inline]
    pub const fn is_in(&self, version: i16) -> bool {
        self.versions.contain(version)
    }

    /// Its tag in messages of `version`, if it is one of their tagged fields.
    #[inline]
    pub const fn tag_in(&self, version: i16) -> Option<u32> {
        if self.tagged.contain(version) { self.tag } else { None }
    }
}

impl Kind {
    /// An array with elements of this type.
    pub const fn array(self) -> Self {
        match self {
            Self::Fixed(bytes) => Self::FixedArray(bytes),
            Self::String => Self::StringArray,
            Self::Struct(fields) => Self::StructArray(fields),
            Self::Bytes | Self::FixedArray(_) | Self::StringArray | Self::StructArray(_) => {
                panic!("no message has an array of these")
            }
        }
    }
}

impl Versions {
    pub const ALL: Self = Self { min: 0, max: i16::MAX };
    pub const NONE: Self = Self { min: 1, max: 0 };

    /// Whether `version` is one of them.
    #[inline]
    pub const fn contain(self, version: i16) -> bool {
        self.min <= version && version <= self.max
    }
}

/// [`Versions`] as in Kafka's definitions: `3+`, `0-12`, `7` or `none`; nothing means all.
#[macro_export]
macro_rules! versions {
    () => {
        $crate::codec::fields::Versions::ALL
    };
    (none) => {
        $crate::codec::fields::Versions::NONE
    };
    ($min:literal +) => {
        $crate::codec::fields::Versions { min: $min, max: i16::MAX }
    };
    ($min:literal - $max:literal) => {
        $crate::codec::fields::Versions { min: $min, max: $max }
    };
    ($only:literal) => {
        $crate::codec::fields::Versions { min: $only, max: $only }
    };
}

/// The fields of a struct: `name[versions]: type`. A `?` after the type allows null, `?[versions]` in some
/// versions only.
macro_rules! fields {
    ($($name:ident $([$($versions:tt)*])?: $kind:tt $(? $([$($nullable:tt)*])?)?),* $(,)?) => {
        const { &[$($crate::codec::fields::Field {
            name: stringify!($name),
            versions: $crate::codec::fields::versions!($($($versions)*)?),
            nullable: $crate::codec::fields::nullable!($(? $($($nullable)*)?)?),
            tag: None,
            tagged: $crate::codec::fields::Versions::NONE,
            kind: $crate::codec::fields::kind!($kind),
        }),*] }
    };
}

macro_rules! nullable {
    () => { $crate::codec::fields::Versions::NONE };
    (? $($versions:tt)*) => { $crate::codec::fields::versions!($($versions)*) };
}

/// A [`Kind`] by Kafka's name; `[type]` is an array, `{ fields }` a struct, `(Type)` a
/// [`super::message::message`].
macro_rules! kind {
    (bool) => { $crate::codec::fields::Kind::Fixed(1) };
    (int8) => { $crate::codec::fields::Kind::Fixed(1) };
    (int16) => { $crate::codec::fields::Kind::Fixed(2) };
    (int32) => { $crate::codec::fields::Kind::Fixed(4) };
    (int64) => { $crate::codec::fields::Kind::Fixed(8) };
    (float64) => { $crate::codec::fields::Kind::Fixed(8) };
    (uuid) => { $crate::codec::fields::Kind::Fixed(16) };
    (string) => { $crate::codec::fields::Kind::String };
    (bytes) => { $crate::codec::fields::Kind::Bytes };
    (($message:ident)) => { <$message as $crate::codec::message::Wire>::KIND };
    ([$element:tt]) => { $crate::codec::fields::kind!($element).array() };
    ({ $($fields:tt)* }) => {
        $crate::codec::fields::Kind::Struct($crate::codec::fields::fields!($($fields)*))
    };
}

pub use versions;
pub(crate) use {fields, kind, nullable};

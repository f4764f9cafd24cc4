//! Messages that are read and written without the crate `kafka-protocol`. Produce and Fetch are among them
//! because the crate would copy records and allocate a map for each struct. The others are messages that the
//! coordinators handle as plain types, messages with fields of ketcd's own, and messages that the crate
//! lacks: the records of groups, and what consumers exchange through their group.
//!
//! [`message`] declares the fields of a message once, in the order of Kafka's definition. The struct, its
//! decoder, its encoder and its description for the guard follow from that:
//!
//! ```text
//! message! {
//!     /// A partition to fetch.
//!     pub struct FetchPartition {
//!         /// Number of the partition.
//!         pub index: i32,
//!         /// The client's leader epoch.
//!         pub current_leader_epoch: i32 [9+] = -1,
//!         /// The follower's high watermark.
//!         pub high_watermark: i64 [18+, tag 1] = i64::MAX,
//!     }
//! }
//! ```
//!
//! The brackets contain the versions with the field, and its tag if it is a tagged field. In other versions
//! it has the default value, and is not written. Tagged fields are written unless they have that value.
//! `[1, 4+, tag 7]` is a tagged field from version 4 on, and an untagged one in version 1. `[0-7, null 2+]`
//! allows null in some versions only. A field with `[none]` is in no version: the handler of the message sets
//! it.
//!
//! `field_types.rs` has the types that fields may have. [`api`] makes a declared request usable like one of
//! the crate.

use bytes::Bytes;

use super::fields::Kind;
use super::reader::{DecodeError, Reader};
use super::writer::{Chunks, Writer};
use crate::apis::is_flexible;
use crate::error::ErrorCode;

/// The type of a field.
pub trait Wire: Sized {
    /// Its type for the guard.
    const KIND: Kind;
    /// Whether it can be null.
    const NULLABLE: bool = false;

    /// Reads it. `field` is named in errors.
    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError>;

    fn write(&self, writer: &mut Writer);

    /// Calls `found` with every error code in it.
    fn each_error(&self, _found: &mut dyn FnMut(ErrorCode)) {}
}

/// The fields that most responses have: error codes, which are counted in the metrics
/// (`AbstractResponse.errorCounts`), and the throttle time.
pub trait ResponseFields {
    /// Calls `found` with every error code of the response, including 0.
    fn each_error_code(&self, found: &mut dyn FnMut(i16));

    /// `throttle_time_ms`; `None` if the response has no such field.
    fn throttle_time_ms(&mut self) -> Option<&mut i32> {
        None
    }
}

/// Reads the body of a request or a response.
pub(crate) fn decode<M: Wire>(body: &Bytes, api_key: i16, version: i16) -> Result<M, DecodeError> {
    M::read(&mut Reader::slicing(body, version, is_flexible(api_key, version)), "body")
}

/// The body of a request or a response.
pub(crate) fn encode(message: &impl Wire, api_key: i16, version: i16) -> Chunks {
    let mut writer = Writer::new(FRAME_BYTES, version, is_flexible(api_key, version));
    message.write(&mut writer);
    writer.finish()
}

/// The frame of a response: length, header and body. `capacity` is the size of the first allocation.
pub(crate) fn encode_response(
    message: &impl Wire,
    api_key: i16,
    version: i16,
    correlation_id: i32,
    capacity: usize,
) -> Chunks {
    let mut writer = Writer::new(capacity, version, is_flexible(api_key, version));
    writer.begin_response(api_key, correlation_id);
    message.write(&mut writer);
    writer.finish_frame()
}

/// The frame of a request: length, header and body.
pub(crate) fn encode_request(
    message: &impl Wire,
    api_key: i16,
    version: i16,
    correlation_id: i32,
    client_id: &str,
) -> Bytes {
    let mut writer = Writer::new(FRAME_BYTES, version, is_flexible(api_key, version));
    writer.begin_request(api_key, correlation_id, client_id);
    message.write(&mut writer);
    // Only records are separate pieces.
    writer.finish_frame().pop().unwrap_or_default()
}

/// A struct that [`message`] has declared.
pub trait Struct: Wire {}

/// A marker is before a struct that may be null.
impl<T: Struct> Wire for Option<T> {
    const KIND: Kind = T::KIND;
    const NULLABLE: bool = true;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        if reader.is_present(field)? { Wire::read(reader, field).map(Some) } else { Ok(None) }
    }

    fn write(&self, writer: &mut Writer) {
        self.as_ref().map_or(-1i8, |_| 1).write(writer);
        self.iter().for_each(|message| message.write(writer));
    }
}

/// The first allocation for a message: enough for two partitions without records.
pub const FRAME_BYTES: usize = 256;

/// Declares messages: see the documentation of this module.
#[macro_export]
macro_rules! message {
    ($(
        $(#[$about:meta])*
        pub struct $name:ident {
            $($(#[$about_field:meta])* pub $field:ident: $type:ty $([$($rule:tt)*])? $(= $default:expr)?,)*
        }
    )*) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $name {
            $($(#[$about_field])* pub $field: $type,)*
        }

        impl Default for $name {
            #[inline]
            fn default() -> Self {
                Self { $($field: $crate::codec::message::default_value!($($default)?),)* }
            }
        }

        const _: () = {
            use $crate::error::ErrorCode;
            use $crate::codec::fields::Kind;
            use $crate::codec::message::{Wire, default_value, field};
            use $crate::codec::reader::{DecodeError, Reader};
            use $crate::codec::writer::Writer;

            impl Wire for $name {
                const KIND: Kind = Kind::Struct(&[$(field!($field: $type $([$($rule)*])?)),*]);

                #[inline]
                fn read(reader: &mut Reader<'_>, _: &'static str) -> Result<Self, DecodeError> {
                    let version = reader.version;
                    let mut message = Self {$(
                        $field: if const { field!($field: $type $([$($rule)*])?) }.is_in(version) {
                            Wire::read(reader, stringify!($field))?
                        } else {
                            default_value!($($default)?)
                        },
                    )*};
                    reader.tagged_fields(|tag, reader| {
                        $(if const { field!($field: $type $([$($rule)*])?) }.tag_in(version) == Some(tag) {
                            message.$field = Wire::read(reader, stringify!($field))?;
                            return Ok(Some(stringify!($field)));
                        })*
                        Ok(None)
                    })?;
                    Ok(message)
                }

                #[inline]
                fn write(&self, writer: &mut Writer) {
                    let version = writer.version;
                    $(if const { field!($field: $type $([$($rule)*])?) }.is_in(version) {
                        self.$field.write(writer);
                    })*
                    if writer.flexible {
                    $(let mut $field = const { field!($field: $type $([$($rule)*])?) }.tag_in(version);
                    if $field.is_some() {
                        let default: $type = default_value!($($default)?);
                        if self.$field == default {
                            $field = None;
                        }
                    })*
                        writer.varint(0 $(+ u32::from($field.is_some()))*);
                        $(if let Some(tag) = $field {
                            writer.tagged(tag, |writer| self.$field.write(writer));
                        })*
                    }
                }

                fn each_error(&self, found: &mut dyn FnMut(ErrorCode)) {
                    $(self.$field.each_error(found);)*
                }
            }

            impl $crate::codec::message::Struct for $name {}
        };
    )*};
}

/// The description of one field of a [`message`].
#[macro_export]
macro_rules! field {
    ($name:ident: $type:ty [$min:literal +, tag $tag:literal]) => {
        $crate::codec::message::field!($name: $type [none, $min +, tag $tag])
    };
    ($name:ident: $type:ty [$untagged:tt, $min:literal +, tag $tag:literal]) => {
        $crate::codec::fields::Field {
            tag: Some($tag),
            tagged: $crate::codec::fields::versions!($min +),
            ..$crate::codec::message::field!($name: $type [$untagged])
        }
    };
    ($name:ident: $type:ty [$min:literal - $max:literal, null $nullable:literal +]) => {
        $crate::codec::fields::Field {
            nullable: $crate::codec::fields::versions!($nullable +),
            ..$crate::codec::message::field!($name: $type [$min - $max])
        }
    };
    ($name:ident: $type:ty $([$($versions:tt)*])?) => {
        $crate::codec::fields::Field::of::<$type>(
            stringify!($name), $crate::codec::fields::versions!($($($versions)*)?),
        )
    };
}

#[macro_export]
macro_rules! default_value {
    () => {
        Default::default()
    };
    ($value:expr) => {
        $value
    };
}

/// Gives a declared request and its response the traits of the crate `kafka-protocol`, which handlers and
/// `ketcd_client::BrokerConn` expect.
macro_rules! api {
    ($key:literal: $request:ident -> $response:ident) => {
        impl kafka_protocol::protocol::Request for $request {
            const KEY: i16 = $key;
            type Response = $response;
        }

        impl $crate::codec::message::ResponseFields for $response {
            fn each_error_code(&self, found: &mut dyn FnMut(i16)) {
                $crate::codec::message::Wire::each_error(self, &mut |error| found(error.code()));
            }

            fn throttle_time_ms(&mut self) -> Option<&mut i32> {
                Some(&mut self.throttle_time_ms)
            }
        }

        // The first versions of the headers: 1 for requests, 0 for responses.
        $crate::codec::message::codec!($key, $request, 1);
        $crate::codec::message::codec!($key, $response, 0);
    };
}

/// For responses with an error for the whole request.
macro_rules! with_error {
    ($($response:ident)*) => {$(
        impl $response {
            /// With this error, and the defaults of all other fields.
            pub fn with_error(error: $crate::error::ErrorCode) -> Self {
                Self { error, ..Self::default() }
            }
        }
    )*};
}

macro_rules! codec {
    ($key:literal, $message:ident, $header:literal) => {
        const _: () = {
            use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
            use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, VersionRange};
            use $crate::{apis, codec::message};

            impl Message for $message {
                const VERSIONS: VersionRange = match apis::api($key) {
                    Some(api) => VersionRange { min: api.version_min, max: api.version_max },
                    None => panic!("the API is not in the table"),
                };
                const DEPRECATED_VERSIONS: Option<VersionRange> = None;
            }

            impl HeaderVersion for $message {
                fn header_version(version: i16) -> i16 {
                    // A client reads the response to ApiVersions before it knows the broker's versions.
                    let is_fixed = ($key, $header) == ($crate::codec::header::API_VERSIONS_KEY, 0);
                    $header + i16::from(!is_fixed && apis::is_flexible($key, version))
                }
            }

            impl Decodable for $message {
                fn decode<B: ByteBuf>(buffer: &mut B, version: i16) -> anyhow::Result<Self> {
                    let length = buffer.remaining();
                    Ok(message::decode(&buffer.get_bytes(length), $key, version)?)
                }
            }

            impl Encodable for $message {
                fn encode<B: ByteBufMut>(&self, buffer: &mut B, version: i16) -> anyhow::Result<()> {
                    message::encode(self, $key, version).iter().for_each(|piece| buffer.put_slice(piece));
                    Ok(())
                }

                fn compute_size(&self, version: i16) -> anyhow::Result<usize> {
                    Ok(message::encode(self, $key, version).iter().map(|piece| piece.len()).sum())
                }
            }
        };
    };
}

pub(crate) use {api, codec, with_error};
pub use {default_value, field, message};

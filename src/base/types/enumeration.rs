//! Enumerations whose values have a number or a name in Kafka's protocol, in files or in metrics.

/// Declares an enumeration, with conversions from its values to their codes and names and back. A code is the
/// discriminant. A value without a name after `=>` is named after its variant.
#[macro_export]
macro_rules! enumeration {
    (@name $variant:ident) => { stringify!($variant) };
    (@name $variant:ident $name:literal) => { $name };
    ($(#[$attribute:meta])* pub enum $type:ident {
        $($(#[$about:meta])* $variant:ident $(= $code:literal)? $(=> $name:literal)?,)*
    }) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        $(#[$attribute])*
        #[repr(i8)]
        pub enum $type {
            $($(#[$about])* $variant $(= $code)?,)*
        }

        impl $type {
            pub const ALL: [Self; [$(Self::$variant),*].len()] = [$(Self::$variant),*];

            pub const fn code(self) -> i8 {
                self as i8
            }

            pub fn from_code(code: i8) -> Option<Self> {
                Self::ALL.into_iter().find(|value| value.code() == code)
            }

            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $crate::types::enumeration!(@name $variant $($name)?),)*
                }
            }

            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.into_iter().find(|value| value.name() == name)
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.name())
            }
        }
    };
}

pub use enumeration;

//! The macro `identifier!` declares the types that take any text, such as [`PhysicalId`]. The other macros let such a type
//! be used like a text.

/// Declares a type for texts that AWS, a template or a record has chosen, and that cdkd therefore takes in any form. The type keeps one
/// kind of text from being passed for another. It is stored and printed as the text itself.
macro_rules! identifier {
    ($(#[$attribute:meta])* $name:ident) => {
        $(#[$attribute])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize, ref_cast::RefCast)]
        #[serde(transparent)]
        #[repr(transparent)]
        pub struct $name(String);

        impl $name {
            pub fn as_str(&self) -> &str {
                &self.0
            }

            /// Borrows a text as this type, without a copy.
            #[allow(clippy::ptr_arg, reason = "the type wraps a `String`")]
            pub fn borrowed(text: &String) -> &Self {
                ref_cast::RefCast::ref_cast(text)
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                Self(text)
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self(text.to_owned())
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.fmt(f)
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(&self.0)
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        // A JSON object has plain texts as its keys, and can be searched with this type too.
        impl std::borrow::Borrow<$name> for String {
            fn borrow(&self) -> &$name {
                $name::borrowed(self)
            }
        }

        $crate::name::reads_as_text!($name);
    };
}

/// Lets a type be read like the text that it wraps, compared with texts, and found by one in a map.
macro_rules! reads_as_text {
    ($name:ident) => {
        impl std::ops::Deref for $name {
            type Target = str;

            fn deref(&self) -> &str {
                &self.0
            }
        }

        impl std::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.0
            }
        }

        impl From<&$name> for String {
            fn from(name: &$name) -> Self {
                name.0.clone()
            }
        }

        impl From<&$name> for serde_json::Value {
            fn from(name: &$name) -> Self {
                name.as_str().into()
            }
        }

        impl From<$name> for serde_json::Value {
            fn from(name: $name) -> Self {
                name.0.into()
            }
        }

        impl PartialEq<&$name> for serde_json::Value {
            fn eq(&self, other: &&$name) -> bool {
                self == other.as_str()
            }
        }

        impl PartialEq<$name> for serde_json::Value {
            fn eq(&self, other: &$name) -> bool {
                self == other.as_str()
            }
        }

        $crate::name::compares_as_text!($name, str);
        $crate::name::compares_as_text!($name, &str);
        $crate::name::compares_as_text!($name, String);
        $crate::name::compares_as_text!($name, &$name);
    };
}

/// Implements `==` between two types in both directions. `[..]` borrows the `str` of each side.
macro_rules! compares_as_text {
    ($name:ident, $other:ty) => {
        impl PartialEq<$other> for $name {
            fn eq(&self, other: &$other) -> bool {
                self[..] == other[..]
            }
        }

        impl PartialEq<$name> for $other {
            fn eq(&self, other: &$name) -> bool {
                self[..] == other[..]
            }
        }
    };
}

pub(crate) use {compares_as_text, identifier, reads_as_text};

identifier!(
    /// The type of a resource, such as `AWS::SQS::Queue` or `Custom::Seed`.
    #[derive(Default)]
    ResourceType
);

identifier!(
    /// What AWS or the handler of a custom resource calls a resource: a name, an id or an ARN. For a resource of Cloud Control it is
    /// the primary identifier, whose parts are joined by `|`.
    PhysicalId
);

impl PhysicalId {
    /// Returns the id of a resource that has none yet, because its create has not returned. Journals store it as an empty text.
    pub fn unknown() -> &'static Self {
        const { &Self(String::new()) }
    }
}

identifier!(
    /// The name under which a stack exports a value. No two stacks of a region may export the same name.
    ExportName
);

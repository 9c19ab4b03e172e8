//! Declares parameters once. A declaration reads them, describes them for OpenAPI and MCP, and writes them for the client.

use std::time::Duration;

use serde_json::{Value, json};
use spandrel_model::amount::format_period;
use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;

use super::error::InputError;
use super::parameters::Parameters;
use super::time::format_instant;
use crate::limits::{DEFAULT_QUERY_TIMEOUT_MS, MAX_QUERY_TIMEOUT_MS};

/// The kind of `timeoutMs`.
pub(crate) const TIMEOUT: Kind =
    Kind::Integer(1, MAX_QUERY_TIMEOUT_MS, Some(DEFAULT_QUERY_TIMEOUT_MS));

/// The description of a parameter.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) about: &'static str,
    pub(crate) is_required: bool,
}

/// The values of a parameter. Its operation checks them, because gRPC fills the same fields without parameters.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    Text,
    /// It may be repeated.
    Texts,
    Flag,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// The least, the greatest, and the default.
    Integer(u64, u64, Option<u64>),
    /// From 0 on, with a fraction.
    Number,
    Time,
    Period,
}

/// A set of parameters; [`declare`] implements it.
pub(crate) trait Declared: Sized {
    /// What they ask for.
    const ABOUT: &'static str = "";

    fn parameters() -> Vec<Parameter>;

    /// Takes its own parameters, and leaves the others.
    fn from_parameters(parameters: &mut Parameters) -> Result<Self, InputError>;

    /// Takes its own parameters, and refuses the others.
    fn from_all(mut parameters: Parameters) -> Result<Self, InputError> {
        let read = Self::from_parameters(&mut parameters)?;
        parameters
            .finish()
            .map_err(|error| with_known(error, &Self::parameters()))?;
        Ok(read)
    }
}

fn with_known(mut error: PortError, known: &[Parameter]) -> PortError {
    if !known.is_empty() {
        error.message += &format!(
            "; this route takes {}",
            Vec::from_iter(known.iter().map(|one| one.name)).join(", ")
        );
    }
    error
}

/// Parameters that the client sends; [`declare`] implements it for a public type.
pub(crate) trait Sent {
    fn values(&self) -> Vec<(&'static str, Option<String>)>;
}

/// Declares a struct of parameters. A field is `name: Type = "parameter", kind;`, and its comment is what users read.
/// The type reads the value, unless a function follows the kind. A field without a parameter is a further set.
macro_rules! declare {
    ($(#[doc = $about:literal])* pub struct $set:ident { $($(#[doc = $doc:literal])* $field:ident: $type:ty = $name:literal, $kind:expr;)* }) => {
        declare!(@struct [#[derive(Clone, PartialEq, Eq)] #[non_exhaustive]] $(#[doc = $about])* pub struct $set {
            $($(#[doc = $doc])* $field: $type = $name, $kind;)*
        });

        impl $crate::input::declared::Sent for $set {
            fn values(&self) -> Vec<(&'static str, Option<String>)> {
                vec![$(($name, self.$field.as_ref().map($crate::input::declared::Written::written))),*]
            }
        }
    };
    ($(#[doc = $about:literal])* pub(crate) struct $($rest:tt)*) => {
        declare!(@struct [#[derive(Clone)]] $(#[doc = $about])* pub(crate) struct $($rest)*);
    };
    (@struct [$($attribute:tt)*] $(#[doc = $about:literal])* $vis:vis struct $set:ident {
        $($(#[doc = $doc:literal])* $field:ident: $type:ty $(= $name:literal, $kind:expr $(, $read:expr)?)?;)*
    }) => {
        $(#[doc = $about])*
        #[derive(Debug, Default)]
        $($attribute)*
        $vis struct $set {
            $($(#[doc = $doc])* $vis $field: $type,)*
        }

        impl $crate::input::declared::Declared for $set {
            const ABOUT: &'static str = concat!($($about),*).trim_ascii();

            fn parameters() -> Vec<$crate::input::declared::Parameter> {
                let lists: &[Vec<_>] = &[$(declare!(@describe $type, concat!($($doc),*) $(, $name, $kind)?)),*];
                lists.concat()
            }

            fn from_parameters(
                _given: &mut $crate::input::parameters::Parameters,
            ) -> Result<Self, $crate::input::error::InputError> {
                Ok(Self { $($field: declare!(@take _given $(, $name $(, $read)?)?)?,)* })
            }
        }
    };
    (@describe $type:ty, $doc:expr) => { <$type as $crate::input::declared::Declared>::parameters() };
    (@describe $type:ty, $doc:expr, $name:literal, $kind:expr) => {
        vec![$crate::input::declared::Parameter::new($name, $kind, $doc.trim_ascii())]
    };
    (@take $given:ident) => { $crate::input::declared::Declared::from_parameters($given) };
    (@take $given:ident, $name:literal) => { $crate::input::declared::Taken::take($given, $name) };
    (@take $given:ident, $name:literal, $read:expr) => { $read($given, $name) };
}
pub(crate) use declare;

impl Parameter {
    /// An optional one.
    pub(crate) const fn new(name: &'static str, kind: Kind, about: &'static str) -> Self {
        Self {
            name,
            kind,
            about,
            is_required: false,
        }
    }

    pub(crate) const fn required(self) -> Self {
        Self {
            is_required: true,
            ..self
        }
    }
}

impl Kind {
    /// A number of rows.
    pub(crate) const fn rows(least: u64, most: usize, default: usize) -> Self {
        Self::Integer(least, most as u64, Some(default as u64))
    }

    /// Its JSON schema.
    pub(crate) fn schema(self) -> Value {
        match self {
            Self::Text => json!({"type": "string"}),
            Self::Texts => json!({"type": "array", "items": {"type": "string"}}),
            Self::Flag => json!({"type": "boolean"}),
            Self::Choice(words) => json!({"type": "string", "enum": words}),
            Self::Integer(least, most, None) => {
                json!({"type": "integer", "minimum": least, "maximum": most})
            }
            Self::Integer(least, most, Some(default)) => {
                json!({"type": "integer", "minimum": least, "maximum": most, "default": default})
            }
            Self::Number => json!({"type": "number", "minimum": 0}),
            Self::Time => json!({"type": "string", "title": "time"}),
            Self::Period => json!({"type": "string", "title": "period"}),
        }
    }
}

/// The type of a field that reads its parameter.
pub(crate) trait Taken: Sized {
    fn take(given: &mut Parameters, name: &str) -> Result<Self, PortError>;
}

macro_rules! taken {
    (|$given:ident, $name:ident| $($type:ty => $value:expr,)*) => {$(
        impl Taken for $type {
            fn take($given: &mut Parameters, $name: &str) -> Result<Self, PortError> {
                $value
            }
        }
    )*};
}

taken! { |given, name|
    String => given.one(name).map(Option::unwrap_or_default),
    Option<String> => given.one(name),
    Vec<String> => Ok(given.many(name)),
    bool => given.flag(name).map(Option::unwrap_or_default),
    Option<bool> => given.flag(name),
    Option<u32> => given.number(name),
    Option<u64> => given.number(name),
    Option<usize> => given.number(name),
    Option<UnixNanos> => given.instant(name),
    Option<Duration> => Ok(given.period(name)?.map(Duration::from_nanos)),
}

/// A value that the client writes as a parameter.
pub(crate) trait Written {
    fn written(&self) -> String;
}

macro_rules! written {
    (|$value:ident| $($type:ty => $text:expr,)*) => {$(
        impl Written for $type {
            fn written(&$value) -> String {
                $text
            }
        }
    )*};
}

written! { |self|
    String => self.clone(),
    bool => self.to_string(),
    u32 => self.to_string(),
    u64 => self.to_string(),
    UnixNanos => format_instant(*self),
    Duration => format_period(*self),
}

//! The errors of the protocol.

use std::fmt::Display;

use crate::wire::json::{Json, Object, Render, Text, fields};

/// Why a flag has no result.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Failure {
    pub(crate) code: Code,
    pub(crate) details: String,
}

/// The kind of a failure.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Code {
    FlagNotFound,
    /// The flag is broken for each context.
    Parse,
    InvalidContext,
    /// The rule fails for this context.
    General,
}

impl Failure {
    pub(super) fn new(code: Code, details: impl Into<String>) -> Self {
        Self { code, details: details.into() }
    }

    /// The JSON of the failure. `name` is that of the flag, unless a whole set has failed.
    pub(super) fn about(&self, name: Option<&[u8]>) -> impl Render {
        let name = name.filter(|it| !it.is_empty());
        Object(move |json: &mut Json| {
            fields!(json, "key"?: name.map(Text), "errorCode": self.code.name());
            fields!(json, "errorDetails": self.details);
        })
    }
}

impl Code {
    /// Makes failures of this kind from other errors.
    pub(super) fn because<E: Display>(self) -> impl Fn(E) -> Failure {
        move |error| Failure::new(self, error.to_string())
    }

    pub(super) const fn status(self) -> u16 {
        match self {
            Self::FlagNotFound => 404,
            Self::Parse | Self::InvalidContext | Self::General => 400,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::FlagNotFound => "FLAG_NOT_FOUND",
            Self::Parse => "PARSE_ERROR",
            Self::InvalidContext => "INVALID_CONTEXT",
            Self::General => "GENERAL",
        }
    }
}

//! Converts errors of other libraries to [`Error`], keeping their chain of causes in the message.

use std::fmt::Display;

use novacron_model::error::display_chain;
use novacron_model::{Error, Result};

/// An internal error with the message `error: cause: cause`.
pub fn internal(error: impl std::error::Error + 'static) -> Error {
    Error::internal(display_chain(&error))
}

/// Turns a failure into an internal error whose message starts with the failed operation.
pub trait Context<T>: Sized {
    fn with_context<C: Display>(self, context: impl FnOnce() -> C) -> Result<T>;

    fn context(self, context: &str) -> Result<T> {
        self.with_context(|| context)
    }
}

impl<T, E: std::error::Error + 'static> Context<T> for Result<T, E> {
    fn with_context<C: Display>(self, context: impl FnOnce() -> C) -> Result<T> {
        self.map_err(|error| Error::internal(format!("{}: {}", context(), display_chain(&error))))
    }
}

impl<T> Context<T> for Option<T> {
    fn with_context<C: Display>(self, context: impl FnOnce() -> C) -> Result<T> {
        self.ok_or_else(|| Error::internal(context().to_string()))
    }
}

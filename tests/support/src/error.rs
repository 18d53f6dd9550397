//! The errors of a test's calls to the emulator.

use std::fmt;
use std::io;
use std::path::Path;

/// A refused call, a failed function, or another error.
#[derive(Debug)]
pub enum Error {
    /// AWS answered with an error.
    Service { operation: String, status: u16, code: String, message: String },
    /// A Lambda function failed with an error of this type.
    Function { name: String, kind: String, message: String },
    /// Another error, such as that of a process or a file, or an answer that cannot be parsed.
    Other(String),
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Returns the code of a refused call, or the type of a function's error.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Service { code, .. } | Self::Function { kind: code, .. } => Some(code),
            Self::Other(_) => None,
        }
    }

    pub(crate) fn other(message: impl Into<String>) -> Self {
        Self::Other(message.into())
    }

    /// Adds the path to an error of the file system.
    pub(crate) fn at(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Other(format!("{}: {error}", path.display()))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service { operation, status, code, message } => {
                write!(f, "{operation}: {code} ({status}): {message}")
            }
            Self::Function { name, kind, message } => write!(f, "function {name}: {kind}: {message}"),
            Self::Other(message) => f.write_str(message),
        }
    }
}

impl std::error::Error for Error {}

impl From<cdkd_archive::Error> for Error {
    fn from(error: cdkd_archive::Error) -> Self {
        Self::Other(error.to_string())
    }
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Self::Other(message)
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}

/// Turns errors with one of the codes `absent` into `None`.
pub(crate) fn optional<T>(result: Result<T>, absent: &[&str]) -> Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.code().is_some_and(|code| absent.contains(&code)) => Ok(None),
        Err(error) => Err(error),
    }
}

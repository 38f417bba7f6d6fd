//! Exit codes: 0 success, 1 unmet expectation, 2 invalid input, 3 environment, 128 + N for signal N.

use std::process::ExitCode;

use crate::Error;
use tidegate_live::LiveError;
use tidegate_scenario::InputError;

/// Why a command failed. It is printed on stderr and determines the exit code.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A run did not meet its expectations (exit code 1).
    #[error("{0}")]
    Unexpected(String),
    /// Invalid usage (exit code 2).
    #[error("{0}")]
    Usage(String),
    /// An invalid input file (exit code 2).
    #[error(transparent)]
    Input(#[from] InputError),
    /// An environment failure, such as an unreachable server, a port in use or a full disk (exit code 3).
    #[error("{0}")]
    Surroundings(String),
    /// Interrupted by a signal; any partial result has been written (exit code 128 + the signal number).
    #[error("interrupted{}", left.as_ref().map_or_else(|| " before anything was measured".to_owned(), |left| format!("; {left}")))]
    Signal {
        /// Number of the signal.
        number: u8,
        /// A description of the partial output, if there is any.
        left: Option<String>,
    },
}

impl Failure {
    /// The exit code of the process.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self {
            Self::Unexpected(_) => 1,
            Self::Usage(_) | Self::Input(_) => 2,
            Self::Surroundings(_) => 3,
            Self::Signal { number, .. } => 128 + number,
        })
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Input(error) => Self::Input(error),
            Error::Refused(message) => Self::Usage(message),
            Error::Environment { .. } | Error::Cancelled => Self::Surroundings(error.to_string()),
        }
    }
}

impl From<LiveError> for Failure {
    fn from(error: LiveError) -> Self {
        Error::from(error).into()
    }
}

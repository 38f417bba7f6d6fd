//! JetStream API errors, a superset of the publish errors defined in `nats`.

use std::sync::Arc;

use crate::nats::error_code::{ApiError, ErrorCode};

/// Why a call was refused.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ApiFailure {
    /// `code`: the HTTP-like status.
    pub status: u16,
    /// `err_code`: the number that names the error.
    pub number: u16,
    /// Description.
    pub description: Arc<str>,
}

impl ApiFailure {
    /// Creates a failure with this description.
    pub fn new(status: u16, number: u16, description: &str) -> Self {
        Self {
            status,
            number,
            description: description.into(),
        }
    }

    /// An invalid stream configuration (10052).
    pub fn invalid_config(description: &str) -> Self {
        Self::new(500, 10052, description)
    }
}

impl From<ApiError> for ApiFailure {
    fn from(error: ApiError) -> Self {
        Self::new(error.code.status(), error.code.number(), &error.to_string())
    }
}

impl From<ErrorCode> for ApiFailure {
    fn from(code: ErrorCode) -> Self {
        ApiError::from(code).into()
    }
}

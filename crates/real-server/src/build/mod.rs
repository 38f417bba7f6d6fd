//! Compiles nats-server against the overlay.

mod binary;
mod edits;
mod overlay;

pub use binary::{Binary, Source};
pub use overlay::Overlay;

/// Why a server or the overlay could not be built.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// The user must install another Go, or name another version or folder.
    #[error("{0}")]
    Unsuitable(String),
    /// The machine failed, for example because the cache is not writable or the module proxy is unreachable.
    #[error("{0}")]
    Environment(String),
}

impl BuildError {
    fn of_cache(cache: &std::path::Path, error: &std::io::Error) -> Self {
        Self::Environment(format!(
            "cannot write to {}: {error}; set XDG_CACHE_HOME to a writable folder",
            cache.display()
        ))
    }
}

//! Detects a build in which async-nats uses the real tokio, and would therefore open real sockets.

use std::pin::pin;
use std::sync::LazyLock;
use std::task::{Context, Waker};

use async_nats::ConnectOptions;
use tokio::hook;

use super::SERVER;
use crate::SimError;

const MISSING: &str = "async-nats was built without tidegate's tokio patch, so it cannot use the simulated \
network. Add both entries to the Cargo.toml at the root of your workspace, then delete Cargo.lock, which \
still selects the original tokio:

[dependencies]
tokio = { version = \"1\", path = \"PATH/TO/tidegate/crates/tokio-facade\" }

[patch.crates-io]
tokio = { path = \"PATH/TO/tidegate/crates/tokio-facade\" }";

/// Fails unless async-nats is linked to the tokio facade.
pub(super) fn require() -> Result<(), SimError> {
    // A separate thread keeps the probe away from the caller's runtime and a simulation's randomness.
    static PATCHED: LazyLock<bool> =
        LazyLock::new(|| std::thread::spawn(probe).join().unwrap_or(false));
    if *PATCHED {
        Ok(())
    } else {
        Err(SimError::new("lane", MISSING))
    }
}

/// Lets async-nats spawn its tasks on a runtime that never runs them. Only the facade assigns them to a host.
fn probe() -> bool {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().build() else {
        return false;
    };
    let _entered = runtime.enter();
    let connect = pin!(
        ConnectOptions::new()
            .retry_on_initial_connect()
            .connect("127.0.0.1:0")
    );
    let _client = hook::within(SERVER, || {
        connect.poll(&mut Context::from_waker(Waker::noop()))
    });
    hook::tasks(SERVER) > 0
}

//! Inputs shared by the tests of several commands.

pub(crate) const SMALL: &str = "about = \"Ten messages\"\nformat = 1\n[[publishers]]\nmessages = 10\n\
                     payload = \"128B\"\n[expect]\nstored = 10\n";

/// Runs for minutes unless it is stopped.
pub(crate) const ENDLESS: &str = "about = \"On and on\"\nformat = 1\ntime_limit = \"24h\"\n[[publishers]]\n\
                       messages = 100_000\nbatches = 0\nstop = \"23h\"\npayload = \"128B\"\n";

/// The signals that end a run, with their exit codes. SIGHUP is left out under `nohup`.
pub(crate) fn signals() -> impl Iterator<Item = (&'static str, i32)> {
    let hangup = tidegate_live::hangup_counts().then_some(("HUP", 129));
    hangup.into_iter().chain([("INT", 130), ("TERM", 143)])
}

//! Derives the server's events from its traffic and its streams, so that the model's judges apply unchanged.
//!
//! `traffic` records each frame's way to the stream, and `batch` emits what the replies show at once. After the run,
//! `read_back` reads the streams, `matching` finds the frame of each stored message, `removal` explains the absent ones,
//! and `hindsight` places the remaining events. `audit` checks the streams themselves, and `review` corrects the findings
//! with what events cannot express.

mod audit;
mod batch;
mod delivery;
mod hindsight;
mod limits;
mod matching;
mod read_back;
mod removal;
mod review;
mod traffic;

pub(crate) use delivery::Sent;
pub(crate) use limits::check_planned_load;
pub(crate) use review::Review;
pub(crate) use traffic::Traffic;

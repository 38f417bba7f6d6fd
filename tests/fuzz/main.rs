//! Fuzzes every parser of external input, on stable Rust.
//!
//! Under `cargo test`, a target runs its corpus, `__fuzz__/<target>/corpus/*`, and then a bounded
//! number of random inputs.
//!
//! # Adding a target
//!
//! Write `tests/fuzz/<target>.rs` with `pub(crate) fn check(input: &[u8])`, declare the module,
//! list it in [`targets!`] and add a corpus. Use the bytes both directly, so that seeds are
//! readable, and through [`choices::Choices`], to generate nearly valid input. A target with structured
//! input calls `bolero::check!` in its own module instead.
//!
//! # Longer runs
//!
//! | Variable | Meaning |
//! |---|---|
//! | `BOLERO_RANDOM_TEST_TIME_MS` | run each target for this long instead of a number of inputs |
//! | `BOLERO_RANDOM_ITERATIONS` | run each target on so many random inputs; with both, what ends first |
//! | `BOLERO_RANDOM_MAX_LEN` | longest random input in bytes |
//! | `BOLERO_RANDOM_SEED` | run this input first: a failure prints it |
//!
//! `BOLERO_RANDOM_TEST_TIME_MS=60000 cargo test --test fuzz` runs each target for a minute. Add
//! failing inputs to the corpus.

mod answer;
mod capture;
mod choices;
mod front;
mod header_block;
mod monitor;
mod reply_subject;
mod scenario;
mod subject_matching;
mod timestamps;
mod vectors;
mod wire;

/// Longest random input in bytes.
const INPUT_BYTES_MAX: usize = 512;

/// Makes a test of each target.
macro_rules! targets {
    ($($target:ident: $iterations:literal;)*) => {
        $(
            #[test]
            fn $target() {
                let target = bolero::check!(name = stringify!($target))
                    .with_max_len(INPUT_BYTES_MAX);
                // An iteration limit would cut a timed run short.
                let timed = std::env::var_os("BOLERO_RANDOM_TEST_TIME_MS").is_some();
                let target = if timed {
                    target
                } else {
                    target.with_iterations($iterations)
                };
                target.for_each(|input: &[u8]| $target::check(input));
            }
        )*

        /// A target without seeds would go unnoticed: bolero takes a missing folder for an empty one.
        #[test]
        fn every_target_has_seeds() {
            let root = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fuzz/__fuzz__");
            for target in [$(stringify!($target),)* "scenario_text"] {
                let folder = format!("{root}/{target}/corpus");
                let seeds = std::fs::read_dir(&folder).map_or(0, Iterator::count);
                assert!(seeds > 0, "{folder} has no seeds");
            }
        }
    };
}

targets! {
    answer: 20_000;
    capture: 5_000;
    header_block: 20_000;
    monitor: 20_000;
    reply_subject: 40_000;
    subject_matching: 10_000;
}

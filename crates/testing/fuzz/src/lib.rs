//! A seeded mutation fuzzer for tests of parsers.
//!
//! A [`Fuzzer`] damages valid samples and passes them to a parser. It ends the process if the
//! parser panics, hangs or exceeds its memory limit, and saves the input that caused it.
//!
//! This crate sets the global allocator, so only tests may depend on it.

mod limits;
mod mutate;

use std::time::{Duration, SystemTime};

pub use limits::watch_current_thread;
use mutate::Mutator;

/// The nightly run has this many times as many cases.
const NIGHTLY_FACTOR: u64 = 30;
/// Far more than any parser needs for any input, even in a debug build on a busy machine.
const TIME_MAX: Duration = Duration::from_mins(1);

/// The limits within which a parser must handle every input.
#[derive(Debug, Clone, Copy)]
pub struct Fuzzer {
    /// The number of inputs outside the nightly run.
    pub cases: u64,
    /// The size of the largest input, in bytes.
    pub input_max: usize,
    /// The most bytes that the parser may have allocated at one time.
    pub memory_max: usize,
}

impl Fuzzer {
    /// Parses the samples, and then damaged copies of them. `parse` returns whether it accepted its
    /// input. `NOVACRON_SEED` selects other copies, and `NOVACRON_FUZZ_CASE` only one of them.
    pub fn run(&self, samples: &[impl AsRef<[u8]>], mut parse: impl FnMut(&[u8]) -> bool) {
        let samples: Vec<&[u8]> = samples.iter().map(AsRef::as_ref).collect();
        for (number, sample) in samples.iter().enumerate() {
            assert!(self.check(sample, &mut parse), "sample {number} is refused");
        }
        let is_nightly = std::env::var_os("NOVACRON_NIGHTLY").is_some();
        let seed = env_number("NOVACRON_SEED").unwrap_or(if is_nightly { today() } else { 1 });
        let mutator = Mutator::new(&samples, self.input_max);
        let mut run_case = |case: u64| {
            let input = mutator.generate(seed << 32 | case);
            let name = format!("NOVACRON_SEED={seed} NOVACRON_FUZZ_CASE={case}");
            limits::watch(name, &input, self.memory_max, TIME_MAX, &mut parse)
        };
        if let Some(case) = env_number("NOVACRON_FUZZ_CASE") {
            run_case(case);
            return;
        }
        let cases = self.cases * if is_nightly { NIGHTLY_FACTOR } else { 1 };
        let accepted = (0..cases).filter(|case| run_case(*case)).count() as u64;
        println!("{accepted} of {cases} inputs were accepted");
        // Otherwise a checksum or a magic number hides the parser from the damage.
        assert!(accepted > 0, "every damaged input is refused");
        assert!(accepted < cases, "every damaged input is accepted");
    }

    /// Parses one input within the same limits, for a worst case that chance would not produce.
    pub fn check<T>(&self, input: &[u8], parse: impl FnOnce(&[u8]) -> T) -> T {
        limits::watch("a fixed input".to_owned(), input, self.memory_max, TIME_MAX, parse)
    }
}

/// The days since 1970, so that each night has new inputs.
fn today() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / 86_400
}

fn env_number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} must be a number, not {text:?}")))
}

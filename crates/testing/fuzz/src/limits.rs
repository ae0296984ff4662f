//! Detects a panic, a hang and too much memory while a parser runs.
//!
//! Each of them ends the process: an allocator must not unwind, a thread that hangs cannot be
//! stopped, and a parser may swallow the panic of a task that it has spawned.

use parking_lot::{Mutex, MutexGuard};

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::io::Write;
use std::sync::Once;
use std::sync::atomic::{AtomicIsize, Ordering};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The input that a parser is working on.
struct Case {
    name: String,
    input: Vec<u8>,
    deadline: Instant,
}

static CASE: Mutex<Option<Case>> = Mutex::new(None);
/// The bytes that the watched threads may still allocate.
static BUDGET: AtomicIsize = AtomicIsize::new(UNLIMITED);
/// Leaves room for the memory that is freed.
const UNLIMITED: isize = isize::MAX / 2;

thread_local! {
    /// Other threads may belong to other tests.
    static IS_WATCHED: Cell<bool> = const { Cell::new(false) };
}

/// Counts the panics and the memory of this thread, too. Call it in threads that work for a parser.
pub fn watch_current_thread() {
    IS_WATCHED.set(true);
}

/// Runs `parse`, and ends the process if it breaks a limit.
pub(crate) fn watch<T>(
    name: String,
    input: &[u8],
    memory_max: usize,
    time_max: Duration,
    parse: impl FnOnce(&[u8]) -> T,
) -> T {
    static INSTALL: Once = Once::new();
    // All watched threads share the budget, so the tests of one process take turns.
    static RUN_LOCK: Mutex<()> = Mutex::new(());
    INSTALL.call_once(install);
    let _running = RUN_LOCK.lock();
    let case = Case { name, input: input.to_vec(), deadline: Instant::now() + time_max };
    *current_case() = Some(case);
    BUDGET.store(memory_max.cast_signed(), Ordering::Relaxed);
    IS_WATCHED.set(true);
    let result = parse(input);
    IS_WATCHED.set(false);
    BUDGET.store(UNLIMITED, Ordering::Relaxed);
    *current_case() = None;
    result
}

fn current_case() -> MutexGuard<'static, Option<Case>> {
    CASE.lock()
}

fn install() {
    let usual_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if IS_WATCHED.replace(false) {
            fail(&panic.to_string());
        }
        usual_hook(panic);
    }));
    std::thread::spawn(|| {
        loop {
            std::thread::sleep(POLL_INTERVAL);
            let deadline = current_case().as_ref().map(|case| case.deadline);
            if deadline.is_some_and(|deadline| deadline < Instant::now()) {
                fail("hangs");
            }
        }
    });
}

fn fail(problem: &str) -> ! {
    IS_WATCHED.set(false);
    // The test harness would capture `eprintln!`, and lose it at the abort.
    let mut stderr = std::io::stderr();
    let _ = writeln!(stderr, "the parser {problem}");
    if let Some(case) = &*current_case() {
        let path = std::env::temp_dir().join(format!("novacron-fuzz-{}", std::process::id()));
        let _ = std::fs::write(&path, &case.input);
        let _ = writeln!(stderr, "{}; the input is in {}", case.name, path.display());
    }
    std::process::abort()
}

/// Takes bytes from the budget, or returns them to it if they are negative.
fn charge(bytes: isize) {
    if IS_WATCHED.get() && BUDGET.fetch_sub(bytes, Ordering::Relaxed) < bytes {
        fail("exceeds its memory limit");
    }
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: every call is passed on unchanged to the system's allocator, and `charge` never unwinds.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        charge(layout.size().cast_signed());
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        charge(layout.size().cast_signed());
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        charge(new_size.cast_signed() - layout.size().cast_signed());
        // SAFETY: the caller keeps the same contract.
        unsafe { System.realloc(pointer, layout, new_size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        charge(-layout.size().cast_signed());
        // SAFETY: the caller keeps the same contract.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::process::Command;

    use super::*;

    const FAULT: &str = "NOVACRON_FUZZ_FAULT";

    fn faulty_parser(fault: &str) {
        match fault {
            "panic" => drop(
                std::thread::spawn(|| {
                    watch_current_thread();
                    panic!("swallowed");
                })
                .join(),
            ),
            "hang" => std::thread::sleep(Duration::from_mins(1)),
            "memory" => drop(black_box(vec![vec![0_u8; 1000]; 2000])),
            _ => (0..2000).for_each(|_| drop(black_box(vec![0_u8; 1000]))),
        }
    }

    /// Runs itself in a process for each fault.
    #[test]
    fn each_fault_ends_the_process_and_saves_the_input() {
        if let Ok(fault) = std::env::var(FAULT) {
            let time_max = if fault == "hang" { POLL_INTERVAL } else { Duration::from_mins(1) };
            return watch("case 7".into(), b"input", 1 << 20, time_max, |_| faulty_parser(&fault));
        }
        let run = |fault: &str| {
            let mut command = Command::new(std::env::current_exe().unwrap());
            command.arg("each_fault_ends_the_process").env(FAULT, fault).output().unwrap()
        };
        for (fault, report) in [("panic", "swallowed"), ("hang", "hangs"), ("memory", "exceeds")] {
            let output = run(fault);
            let stderr = String::from_utf8(output.stderr).unwrap();
            assert!(!output.status.success() && stderr.contains(report), "{fault}: {stderr}");
            let saved = stderr.split_once("case 7; the input is in ").unwrap().1.trim();
            assert_eq!(std::fs::read(saved).unwrap(), b"input");
            std::fs::remove_file(saved).unwrap();
        }
        assert!(run("none").status.success(), "memory that was freed does not count");
    }
}

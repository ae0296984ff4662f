//! Signals to a container's processes, which are also processes of the host.

use std::fs;
use std::time::Duration;

use novacron_base::process::Process;
use novacron_driver::{Handle, not_running};
use novacron_model::{Error, Result};

pub(crate) const SIGHUP: i32 = 1;
pub(crate) const SIGKILL: i32 = 9;
const SIGTERM: i32 = 15;
const SIGRTMIN: i32 = 34;
/// By number, from 1.
const NAMES: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT \
                     CHLD CONT STOP TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";
/// The start of `/proc/PID/syscall` during `rt_sigtimedwait` on x86-64.
const WAITING_FOR_SIGNALS: &str = "128 ";

pub(crate) fn open(pid: u32) -> Result<Option<Process>> {
    Process::open(pid)
        .map_err(|error| Error::unavailable(format!("cannot inspect process {pid}: {error}")))
}

/// The container's first process, unless it has exited.
pub(crate) fn process_of(handle: &Handle) -> Result<Option<Process>> {
    Ok(open(handle.pid)?.filter(|process| process.start_ticks == handle.start_ticks))
}

/// The number of an image's stop signal; `SIGTERM` if it has none or an unknown one.
pub(crate) fn parse(name: &str) -> i32 {
    let upper = name.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let named =
        (1..=31).zip(NAMES.split(' ')).find(|(_, known)| *known == name).map(|(number, _)| number);
    let real_time = || Some(SIGRTMIN + i32::from(name.strip_prefix("RTMIN+")?.parse::<u8>().ok()?));
    let number = named.or_else(real_time).or_else(|| name.parse().ok());
    number.filter(|number| (1..=64).contains(number)).unwrap_or(SIGTERM)
}

/// Sends the stop signal. The kernel drops a signal to PID 1 that has no handler, so such a program
/// is killed, as it would be outside a container.
pub(crate) async fn request_stop(handle: &Handle, number: i32) -> Result<()> {
    let process = process_of(handle)?.ok_or_else(|| not_running(handle.uid))?;

    let mut signal = SIGKILL;
    // The two files cannot be read at the same instant.
    for _ in 0..3 {
        let read = |file: &str| fs::read_to_string(format!("/proc/{}/{file}", handle.pid));
        let is_waiting = read("syscall").is_ok_and(|call| call.starts_with(WAITING_FOR_SIGNALS));
        if is_waiting || is_handled(&read("status").unwrap_or_default(), number) {
            signal = number;
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let failed = |error| Error::unavailable(format!("cannot signal the container: {error}"));
    process.signal(signal).map_err(failed)
}

/// Whether the process with this `/proc/PID/status` catches, blocks or ignores a signal.
fn is_handled(status: &str, number: i32) -> bool {
    let masks = status.lines().filter_map(|line| {
        let (name, mask) = line.split_once(':')?;
        let mask = u64::from_str_radix(mask.trim(), 16).ok();
        mask.filter(|_| ["SigCgt", "SigBlk", "SigIgn"].contains(&name))
    });
    masks.fold(0, |all, mask| all | mask) & (1_u64 << (number - 1)) != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_signals_are_read_in_every_spelling() {
        let numbers = ["SIGQUIT", "int", "28", "SIGWINCH", "SIGRTMIN+3", "", "0", "x"].map(parse);
        assert_eq!(numbers, [3, 2, 28, 28, 37, 15, 15, 15]);
    }

    #[test]
    fn only_the_signal_masks_count_as_handlers() {
        assert!(is_handled("SigCgt:\t0000000000004002\n", SIGTERM));
        assert!(!is_handled("SigCgt:\t0000000000010002\nCapEff:\t00000000ffffffff\n", SIGTERM));
    }
}

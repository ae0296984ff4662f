//! This process's standard streams and signals, as the source and destination of an `exec`.

use std::io::{self, IsTerminal, Read, Write};
use std::time::{Duration, Instant};

use novacron_base::task::spawn_blocking;
use novacron_model::compute::guest_access::STDERR;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{self, Receiver, Sender};

use crate::failure::{Failure, Result};
use crate::output;
use crate::signals::Signals;

const READ: usize = 64 << 10;
/// This many signals within [`ESCAPE_WINDOW`] end the command, whatever the program does.
const ESCAPE_COUNT: usize = 3;
const ESCAPE_WINDOW: Duration = Duration::from_secs(1);

/// Whether stdin is a terminal that this process may read. A background job would be stopped.
pub fn is_interactive() -> bool {
    let foreground = rustix::termios::tcgetpgrp(io::stdin()).ok();
    io::stdin().is_terminal() && foreground.is_none_or(|group| group == rustix::process::getpgrp())
}

/// Streams stdin, or nothing. A thread reads it, because a read cannot be cancelled; the thread
/// exits with the process.
pub fn input(is_wanted: bool) -> Receiver<Result<Vec<u8>>> {
    let (sender, receiver) = mpsc::channel(1);
    if !is_wanted {
        return receiver;
    }

    std::thread::spawn(move || {
        let mut buffer = vec![0; READ];
        loop {
            let chunk = match io::stdin().read(&mut buffer) {
                Ok(0) => return,
                Ok(count) => Ok(buffer[..count].to_vec()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                // The parent process may have made the shared descriptor non-blocking.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    std::thread::sleep(Duration::from_millis(20));
                    continue;
                }
                Err(error) => Err(Failure::failed(format!("stdin cannot be read: {error}"))),
            };

            if sender.blocking_send(chunk).is_err() {
                return;
            }
        }
    });
    receiver
}

/// Writes a program's output. It blocks another thread, so that signals are still passed on.
pub async fn write(stream: u8, bytes: Vec<u8>) -> Result<()> {
    let written = spawn_blocking(move || {
        if stream == STDERR { Ok(io::stderr().write_all(&bytes)?) } else { output::bytes(&bytes) }
    });
    written.await.map_err(|error| Failure::failed(format!("cannot write the output: {error}")))?
}

/// Passes this process's signals on. Returns only when repeated signals end the command.
pub async fn forward_signals(to_guest: Sender<u8>) -> Result<i32> {
    let mut signals = Signals::watch()?;
    let mut user1 = signal(SignalKind::user_defined1())?;
    let mut user2 = signal(SignalKind::user_defined2())?;

    let mut recent: Vec<Instant> = Vec::new();
    loop {
        let number = tokio::select! {
            number = signals.next() => {
                recent.retain(|at| at.elapsed() < ESCAPE_WINDOW);
                recent.push(Instant::now());
                number
            }
            _ = user1.recv() => 10,
            _ = user2.recv() => 12,
        };

        if recent.len() >= ESCAPE_COUNT || to_guest.try_send(number).is_err() {
            return Err(Failure::signalled(number));
        }
    }
}

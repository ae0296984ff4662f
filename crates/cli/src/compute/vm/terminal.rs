//! Terminal mode guards: raw or no-echo mode, restored on drop.

use std::io::{self, IsTerminal, Read};

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::sync::mpsc;

/// Keeps the terminal in raw mode until dropped.
pub struct RawModeGuard(Termios);

impl RawModeGuard {
    /// Enters raw mode; `None` if stdin is not a terminal.
    pub fn enter() -> io::Result<Option<Self>> {
        if !io::stdin().is_terminal() {
            return Ok(None);
        }
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Some(Self(before)))
    }
}

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        restore(&self.0);
    }
}

/// Disables echo until dropped.
pub struct NoEchoGuard(Termios);

impl NoEchoGuard {
    pub fn enter() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut quiet = before.clone();
        quiet.local_modes.remove(LocalModes::ECHO);
        tcsetattr(io::stdin(), OptionalActions::Now, &quiet)?;
        Ok(Self(before))
    }
}

impl Drop for NoEchoGuard {
    fn drop(&mut self) {
        restore(&self.0);
    }
}

fn restore(before: &Termios) {
    // The terminal may be gone, in which case the error cannot be reported.
    let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
}

/// Streams stdin until EOF. A dedicated thread reads it, because a terminal read cannot be
/// cancelled; the thread exits with the process.
pub fn keyboard() -> mpsc::Receiver<Vec<u8>> {
    let (sender, receiver) = mpsc::channel(16);
    std::thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok(count @ 1..) = io::stdin().lock().read(&mut buffer) {
            if sender.blocking_send(buffer[..count].to_vec()).is_err() {
                return;
            }
        }
    });
    receiver
}

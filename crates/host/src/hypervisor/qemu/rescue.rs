//! A second way to speak to a process that takes a guest in, for when its main thread waits for a page.
//!
//! QMP answers some commands out of band then, but only on a connection that has asked for this before, and a new
//! daemon has none. This monitor reads a FIFO, which knows no connections: asked once, it obeys every daemon. Nobody
//! reads its answers.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, symlink};

use novacron_model::Result;
use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::{Value, json};

use super::run_dir::{RunDir, io_failed};

/// QEMU's options; it finds [`FILES`] beside its working directory.
pub(super) const OPTIONS: [(&str, &str); 2] =
    [("-chardev", "pipe,id=rescue,path=../rescue"), ("-mon", "chardev=rescue,mode=control")];
pub(super) const FILES: [&str; 2] = ["rescue.in", "rescue.out"];

/// Before the process is started.
pub(super) fn make(run: &RunDir) -> Result<()> {
    let [input, output] = FILES.map(|name| run.path().join(name));
    let made = mkfifoat(CWD, input, Mode::RUSR | Mode::WUSR).map_err(io::Error::from);
    let made = made.and_then(|()| symlink("/dev/null", output));
    made.map_err(|error| io_failed("make a FIFO in", run.path(), &error))
}

/// While its main thread still answers.
pub(super) fn open(run: &RunDir) -> Result<()> {
    say(run, &json!({"execute": "qmp_capabilities", "arguments": {"enable": ["oob"]}}))
}

pub(super) fn order(run: &RunDir, command: &str, arguments: &Value) -> Result<()> {
    say(run, &json!({"exec-oob": command, "arguments": arguments}))
}

/// A line this short goes in whole or not at all.
fn say(run: &RunDir, line: &Value) -> Result<()> {
    let path = run.path().join(FILES[0]);
    let fifo = File::options().write(true).custom_flags(libc::O_NONBLOCK).open(&path);
    let said = fifo.and_then(|mut fifo| fifo.write_all(format!("{line}\n").as_bytes()));
    said.map_err(|error| io_failed("write to", &path, &error))
}

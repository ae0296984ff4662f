//! A second QMP monitor for a migration target whose main thread is blocked on a page.
//!
//! QMP can still run some commands out of band, but only on a connection that negotiated this
//! beforehand, which a restarted daemon does not have. This monitor reads from a FIFO, which has no
//! connections: once negotiated, it accepts commands from any daemon. Its responses are discarded.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, symlink};

use novacron_model::Result;
use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::{Value, json};

use super::run_dir::{RunDir, io_failed};

/// QEMU's options. It finds [`FILES`] in the parent of its working directory.
pub(super) const OPTIONS: [(&str, &str); 2] =
    [("-chardev", "pipe,id=rescue,path=../rescue"), ("-mon", "chardev=rescue,mode=control")];
pub(super) const FILES: [&str; 2] = ["rescue.in", "rescue.out"];

/// Creates the FIFO. Call it before the process starts.
pub(super) fn make(run: &RunDir) -> Result<()> {
    let [input, output] = FILES.map(|name| run.path().join(name));
    let made = mkfifoat(CWD, input, Mode::RUSR | Mode::WUSR).map_err(io::Error::from);
    let made = made.and_then(|()| symlink("/dev/null", output));
    made.map_err(|error| io_failed("create a FIFO in", run.path(), &error))
}

/// Enables out-of-band commands. Call it while the main thread still responds.
pub(super) fn open(run: &RunDir) -> Result<()> {
    write_command(run, &json!({"execute": "qmp_capabilities", "arguments": {"enable": ["oob"]}}))
}

pub(super) fn exec_oob(run: &RunDir, command: &str, arguments: &Value) -> Result<()> {
    write_command(run, &json!({"exec-oob": command, "arguments": arguments}))
}

/// Writes a command. A line this short is written atomically.
fn write_command(run: &RunDir, line: &Value) -> Result<()> {
    let path = run.path().join(FILES[0]);
    let fifo = File::options().write(true).custom_flags(libc::O_NONBLOCK).open(&path);
    let written = fifo.and_then(|mut fifo| fifo.write_all(format!("{line}\n").as_bytes()));
    written.map_err(|error| io_failed("write to", &path, &error))
}

//! The first program of a Docker container: `gate FILE PROGRAM [ARGUMENT]...` waits until `FILE`
//! exists, and then becomes `PROGRAM`.
//!
//! Docker creates a container's network namespace and starts its program in one step. The gate
//! gives the daemon time to connect the namespace. `build.rs` links it statically, so that it runs
//! in any image.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    let (Some(file), Some(program)) = (arguments.next(), arguments.next()) else {
        return ExitCode::FAILURE;
    };

    let mut pause = Duration::from_millis(1);
    while !Path::new(&file).exists() {
        std::thread::sleep(pause);
        pause = (pause + pause / 16).min(Duration::from_millis(200));
    }

    let error = Command::new(&program).args(arguments).exec();
    eprintln!("cannot run {}: {error}", program.to_string_lossy());
    ExitCode::from(127)
}

//! A `qemu-img` wrapper that halts at a chosen call, so that a test can kill the daemon at a known
//! step.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::support::daemon::{alive, eventually, list_dir, run_on_host};

/// The file `armed` selects the call to halt: before or after its work, its ordinal, and a pattern
/// in its arguments. Calls and halts are recorded as directories, because the daemon's resource
/// limits forbid writing files.
const SCRIPT: &str = r#"#!/bin/sh
halt() { mkdir "$dir/halted-$$"; exec sleep 600; }
if [ -e "$dir/armed" ]; then
    { read -r moment; read -r nth; read -r pattern; } < "$dir/armed"
    case " $* " in *" $pattern "*)
        n=1
        while ! mkdir "$dir/call-$n" 2> /dev/null; do n=$((n + 1)); done
        if [ "$n" = "$nth" ]; then
            [ "$moment" = Before ] && halt
            "$real" "$@"
            halt
        fi ;;
    esac
fi
exec "$real" "$@"
"#;

#[derive(Debug, Clone, Copy)]
pub enum Moment {
    Before,
    After,
}

pub struct HaltingTool(PathBuf);

impl HaltingTool {
    /// Installs the wrapper in a new directory `tools` under `dir`.
    pub fn new(dir: &Path) -> Self {
        let tools = dir.join("tools");
        fs::create_dir(&tools).unwrap();
        let real = run_on_host("sh", &["-c", "command -v qemu-img"]);
        let variables = format!("dir={}\nreal={}\n", tools.display(), real.trim());
        let (shebang, body) = SCRIPT.split_once('\n').unwrap();
        let program = tools.join("qemu-img");
        fs::write(&program, format!("{shebang}\n{variables}{body}")).unwrap();
        fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
        Self(tools)
    }

    /// A `PATH` that finds the wrapper first.
    pub fn search_path(&self) -> String {
        format!("{}:{}", self.0.display(), std::env::var("PATH").unwrap())
    }

    /// Makes the `nth` call that contains `pattern` halt before or after its work.
    pub fn halt(&self, moment: Moment, pattern: &str, nth: u32) {
        fs::write(self.0.join("armed"), format!("{moment:?}\n{nth}\n{pattern}\n")).unwrap();
    }

    fn halted(&self) -> Option<u32> {
        let names = list_dir(&self.0);
        names.iter().find_map(|name| name.strip_prefix("halted-")?.parse().ok())
    }

    /// Waits until a call has halted and returns its process ID.
    pub fn wait_until_halted(&self) -> u32 {
        eventually("a halt of qemu-img", || self.halted().is_some());
        self.halted().unwrap()
    }

    /// Waits until the halted call has died with its daemon, and lets later calls through.
    pub fn disarm(&self) {
        if let Some(pid) = self.halted() {
            eventually("the killed daemon's qemu-img to exit", || !alive(pid));
        }
        fs::remove_file(self.0.join("armed")).unwrap();
        for name in list_dir(&self.0) {
            if name.starts_with("call-") || name.starts_with("halted-") {
                fs::remove_dir(self.0.join(name)).unwrap();
            }
        }
    }
}

//! The ground of journeys through bad days: several nodes, each in a network of its own.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use novacron_lab::Lab;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::daemon::{Daemon, host, novacron};

/// Removed when it is dropped.
pub struct Ground {
    lab: Option<Lab>,
    pub dir: TempDir,
}

impl Ground {
    /// Nodes `a`, `b` and `c`, all of which vote.
    pub fn three() -> Self {
        Self::bare().formed()
    }

    /// The same, whose servers read these settings.
    pub fn with_settings(settings: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (file, program) = (dir.path().join("settings.toml"), dir.path().join("novacron"));
        std::fs::write(&file, settings).unwrap();
        let real = novacron().get_program().to_owned();
        let script = format!(
            "#!/bin/sh\n[ \"$1\" = server ] && set -- \"$@\" --config {}\nexec {} \"$@\"\n",
            file.display(),
            real.display()
        );
        std::fs::write(&program, script).unwrap();
        std::fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
        Self::of(dir, &program).formed()
    }

    /// A network without machines.
    pub fn bare() -> Self {
        let program = novacron().get_program().to_owned();
        Self::of(tempfile::tempdir().unwrap(), program.as_ref())
    }

    fn of(dir: TempDir, program: &Path) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("novacron-{}-lab{number}", std::process::id());
        let lab = Lab::create(&dir.path().join("lab"), &name, program, false).unwrap();
        Self { lab: Some(lab), dir }
    }

    fn formed(mut self) -> Self {
        self.lab().form(3).unwrap();
        self.vote();
        self
    }

    /// Waits until three nodes vote.
    pub fn vote(&self) {
        let a = self.node("a");
        a.until(&["cluster", "status"], "three voters", |status| status["voters"] == 3);
    }

    pub fn lab(&mut self) -> &mut Lab {
        self.lab.as_mut().unwrap()
    }

    /// The command line of a node.
    pub fn node(&self, name: &str) -> Daemon {
        Daemon::visit(&self.lab.as_ref().unwrap().data(name))
    }

    /// Does something in the file system as a node's daemon sees it.
    pub fn mount(&self, node: &str, words: &[&str]) {
        let pid = self.lab.as_ref().unwrap().pid(node).unwrap().to_string();
        host("nsenter", &[&["--target", &pid, "--mount"], words].concat());
    }
}

impl Drop for Ground {
    fn drop(&mut self) {
        if let Some(lab) = self.lab.take() {
            lab.down().unwrap();
        }
    }
}

/// What a path of a node's API answers: status and body.
pub fn read(node: &Daemon, path: &str) -> (u16, Value) {
    let format = ["--write-out", "\n%{http_code}"];
    let output =
        curl(node, path).args(["--silent", "--max-time", "20"]).args(format).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let (body, status) = text.rsplit_once('\n').unwrap();
    (status.parse().unwrap(), serde_json::from_str(body).unwrap_or_default())
}

/// A stream that writes into a file what it hears, until it is dropped.
pub struct Watch {
    process: Child,
    file: std::path::PathBuf,
}

impl Watch {
    pub fn begin(ground: &Ground, node: &Daemon, path: &str) -> Self {
        Self::of(ground.dir.path(), &mut curl(node, path))
    }

    /// Of a request that is made ready; its file lies in `dir`.
    pub fn of(dir: &Path, curl: &mut Command) -> Self {
        let file = dir.join("watch");
        let heard = std::fs::File::create(&file).unwrap();
        let process = curl
            .args(["--silent", "--no-buffer", "--header", "accept: text/event-stream"])
            .stdout(heard)
            .spawn()
            .unwrap();
        Self { process, file }
    }

    /// All that it has heard, once the stream has ended.
    pub fn ended(mut self) -> String {
        self.process.wait().unwrap();
        self.heard()
    }

    pub fn heard(&self) -> String {
        std::fs::read_to_string(&self.file).unwrap()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _gone = self.process.kill();
        let _status = self.process.wait();
    }
}

pub fn curl(node: &Daemon, path: &str) -> Command {
    let mut command = Command::new("curl");
    command.arg("--unix-socket").arg(node.data().join("api.sock"));
    command.arg(format!("http://localhost{path}")).stdin(Stdio::null());
    command
}

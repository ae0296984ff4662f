//! Runs the built binary as a daemon with its own data directory, and the CLI against it.

use std::fs::File;
use std::io::Read;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use super::stalled_boot::BootWait;

/// The limit for every wait. It is generous because shared test machines are slow.
pub const TIMEOUT: Duration = Duration::from_mins(2);
/// The library that changes the clock of a process.
pub const FAKETIME: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";
const SHARED_HOST_SETTINGS: &str = "crates/novacron/tests/data/shared-host.toml";
/// The tests' ports lie below those that the kernel assigns.
const FIRST_PORT: u32 = 10_000;
const PORTS_PER_TEST: u32 = 200;

pub struct Daemon {
    data: PathBuf,
    process: Option<Child>,
    args: Vec<String>,
    listen: String,
    env: Vec<(String, String)>,
    namespace: Option<String>,
    /// The command that runs the server instead of the built binary.
    program: Option<Command>,
    /// Removed with the daemon.
    dir: Option<TempDir>,
    /// The daemon is managed elsewhere, so dropping this handle kills nothing.
    attached: bool,
    /// It has run in the machine's own network namespace.
    shares_host: bool,
    /// The project of CLI commands, if it is not the default one.
    project: Option<String>,
}

impl Daemon {
    /// A started daemon on a fresh data directory.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Likewise, with extra arguments for `server`.
    pub fn start_with(args: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut daemon = Self::stopped(&dir.path().join("data"), args);
        daemon.dir = Some(dir);
        daemon.up();
        daemon
    }

    /// A daemon that is not started yet, with extra arguments for `server`.
    pub fn stopped(data: &Path, args: &[&str]) -> Self {
        Self {
            data: data.to_path_buf(),
            process: None,
            args: args.iter().map(ToString::to_string).collect(),
            listen: "127.0.0.1:0".to_owned(),
            env: Vec::new(),
            namespace: None,
            program: None,
            dir: None,
            attached: false,
            shares_host: false,
            project: None,
        }
    }

    /// A CLI handle for a daemon that is started and stopped elsewhere.
    pub fn attach(data: &Path) -> Self {
        let mut daemon = Self::stopped(data, &[]);
        daemon.attached = true;
        daemon
    }

    /// A CLI handle whose commands apply to a project.
    pub fn in_project(&self, project: &str) -> Self {
        let mut daemon = Self::attach(&self.data);
        daemon.project = Some(project.to_owned());
        daemon
    }

    /// Adds arguments for `server`, effective from the next start.
    pub fn add_args(&mut self, args: &[&str]) {
        self.args.extend(args.iter().map(ToString::to_string));
    }

    pub fn listen(mut self, address: &str) -> Self {
        address.clone_into(&mut self.listen);
        self
    }

    /// Sets an environment variable for the daemon but not for the CLI.
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Runs the daemon in a named network namespace.
    pub fn in_namespace(mut self, namespace: &str) -> Self {
        self.namespace = Some(namespace.to_owned());
        self
    }

    /// Uses this command for the next start only, for example to run as another user.
    pub fn with_command(mut self, program: Command) -> Self {
        self.program = Some(program);
        self
    }

    /// Like [`Self::with_command`], for a daemon that has run before.
    pub fn set_command(&mut self, program: Command) {
        self.program = Some(program);
    }

    /// Starts the daemon and waits until it is ready.
    pub fn up(&mut self) {
        self.spawn();
        self.ready();
    }

    pub fn spawn(&mut self) {
        assert!(self.process.is_none(), "the daemon is already running");
        std::fs::create_dir_all(&self.data).unwrap();
        let log = File::options().create(true).append(true).open(self.log_path()).unwrap();
        let program = self.program.take();
        self.shares_host = program.is_none() && self.namespace.is_none();
        let mut command = program.unwrap_or_else(|| server(self.namespace.as_deref()));
        command.arg("server");
        if self.shares_host && !self.args.iter().any(|arg| arg.starts_with("--config")) {
            command.arg("--config").arg(checkout().join(SHARED_HOST_SETTINGS));
        }
        let process = command
            .arg("--data-dir")
            .arg(&self.data)
            .args(["--listen", &self.listen])
            .args(&self.args)
            .envs(self.env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.process = Some(process);
    }

    pub fn ready(&mut self) {
        let mut exited = None;
        let deadline = Instant::now() + TIMEOUT;
        while !self.cli(&["project", "list"]).status.success() {
            exited = exited.or(self.process.as_mut().and_then(|it| it.try_wait().unwrap()));
            assert!(exited.is_none() && Instant::now() < deadline, "{}", self.log());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// SIGKILL, as a crash would.
    pub fn kill(&mut self) {
        let mut process = self.process.take().unwrap();
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// Kills the daemon and all its processes, as a power failure would.
    pub fn lose_power(&mut self) {
        let data = self.data.to_string_lossy().into_owned();
        // The daemon goes first, or it would restart the others.
        self.kill();
        for pid in processes(&["keeper", &data]).into_iter().chain(processes(&[&data])) {
            signal(pid, rustix::process::Signal::KILL);
        }
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub fn stop(&mut self) {
        let mut process = self.process.take().unwrap();
        signal(process.id(), rustix::process::Signal::TERM);
        assert!(process.wait().unwrap().success(), "{}", self.log());
    }

    /// Waits until the daemon exits by itself, with any status, and returns its log.
    pub fn wait_for_exit(&mut self) -> String {
        let deadline = Instant::now() + TIMEOUT;
        let process = self.process.as_mut().unwrap();
        while process.try_wait().unwrap().is_none() {
            assert!(Instant::now() < deadline, "the daemon did not exit");
            std::thread::sleep(Duration::from_millis(20));
        }
        self.process = None;
        self.log()
    }

    pub fn pid(&self) -> u32 {
        self.process.as_ref().unwrap().id()
    }

    /// Reaps a daemon that the test has killed.
    pub fn reap(&mut self) {
        self.process.take().unwrap().wait().unwrap();
    }

    /// The address that the daemon has logged.
    pub fn base_url(&self) -> String {
        let log = self.log();
        let from = log.find("http://127.0.0.1:").unwrap_or_else(|| panic!("no address in {log}"));
        log[from..]
            .split(|c: char| c.is_whitespace() || c == '"' || c == ',')
            .next()
            .unwrap()
            .to_owned()
    }

    pub fn data(&self) -> &Path {
        &self.data
    }

    fn log_path(&self) -> PathBuf {
        self.data.with_extension("log")
    }

    /// The daemon's log so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Prepares a CLI command.
    pub fn command(&self) -> Command {
        let mut command = novacron();
        command.arg("--data-dir").arg(&self.data).env("HOME", &self.data);
        if let Some(project) = &self.project {
            command.args(["--project", project]);
        }
        command
    }

    pub fn cli(&self, args: &[&str]) -> Output {
        self.command().args(args).stdin(Stdio::null()).output().unwrap()
    }

    /// Runs the CLI, asserts success and returns stdout.
    pub fn run(&self, args: &[&str]) -> String {
        let output = self.cli(args);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        assert!(
            output.status.success(),
            "novacron {args:?}: {}\n{}{}\n--- daemon\n{}",
            output.status,
            text(&output.stdout),
            text(&output.stderr),
            self.log()
        );
        text(&output.stdout)
    }

    /// Runs the CLI, asserts the exit code and returns stderr.
    pub fn fails_with(&self, code: i32, args: &[&str]) -> String {
        let output = self.cli(args);
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "novacron {args:?}: {message}");
        message
    }

    pub fn json(&self, args: &[&str]) -> Value {
        let text = self.run(&[&["-o", "json"], args].concat());
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error} in {text}"))
    }

    /// The `data` of a GraphQL request that must succeed.
    pub fn graphql(&self, query: &str) -> Value {
        let body = serde_json::json!({"query": query}).to_string();
        let output = super::cluster::curl(self, "/graphql").args(["--json", &body]).output();
        let mut response: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
        assert!(response["errors"].is_null(), "{response}");
        response["data"].take()
    }

    pub fn vm(&self, name: &str) -> Value {
        self.json(&["vm", "show", name])
    }

    /// Waits until the VM satisfies the condition.
    pub fn vm_until(&self, name: &str, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        self.until(&["vm", "show", name], what, condition)
    }

    /// Waits until the object or list that a command shows satisfies the condition.
    pub fn until(&self, args: &[&str], what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        self.until_within(TIMEOUT, args, what, condition)
    }

    /// Like [`Self::until`], with another time limit.
    pub fn until_within(
        &self,
        timeout: Duration,
        args: &[&str],
        what: &str,
        condition: impl Fn(&Value) -> bool,
    ) -> Value {
        let deadline = Instant::now() + timeout;
        loop {
            let shown = self.json(args);
            if condition(&shown) {
                return shown;
            }
            assert!(
                Instant::now() < deadline,
                "timed out waiting for {what}: {shown:#}\n{}",
                self.log()
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Waits for the guest agent, runs a shell command in the guest and returns stdout.
    pub fn sh(&self, vm: &str, line: &str) -> String {
        self.wait_for_agent(TIMEOUT, vm);
        self.run(&["exec", vm, "--", "sh", "-c", line])
    }

    pub fn import_micro(&self) {
        self.run(&["image", "import", guest("micro").to_str().unwrap(), "--name", "micro"]);
    }

    /// Waits until the serial log contains the text `times` times.
    pub fn wait_for_serial(&self, vm: &str, text: &str, times: usize) {
        let mut wait = BootWait::new(vm, times, TIMEOUT);
        loop {
            let log = self.run(&["logs", vm]);
            if log.matches(text).count() >= times {
                return;
            }
            assert!(wait.has_time_left(self), "{vm} never printed {text:?}:\n{log}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _killed = process.kill();
            let _status = process.wait();
        }
        if !self.attached {
            novacron_lab::kill_guests(&self.data);
        }
        let has_table = self.shares_host && self.data.join("networks/host").exists();
        assert!(
            !has_table || std::thread::panicking(),
            "the daemon left an nftables table on this machine; run it in a namespace, or add \
             {SHARED_HOST_SETTINGS} to its settings"
        );
    }
}

/// The processes whose command line contains all of these strings.
pub fn processes(patterns: &[&str]) -> Vec<u32> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir("/proc").unwrap().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else {
            continue;
        };
        let cmdline = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let cmdline = String::from_utf8_lossy(&cmdline);
        if patterns.iter().all(|pattern| cmdline.contains(pattern)) {
            found.push(pid);
        }
    }
    found
}

pub fn signal(pid: u32, signal: rustix::process::Signal) {
    let pid = rustix::process::Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
    let _already_exited = rustix::process::kill_process(pid, signal);
}

/// The root of the checkout under test.
pub fn checkout() -> PathBuf {
    Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("../..")
}

pub fn novacron() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_novacron"));
    // Under `sudo make test`, the CLI would use the developer's keys.
    command.env_remove("NOVACRON_DATA_DIR").env_remove("NOVACRON_SOCKET").env_remove("SUDO_USER");
    command.env_remove("NOVACRON_TOKEN");
    command
}

/// The command for the server, in a network namespace if one is given.
fn server(namespace: Option<&str>) -> Command {
    let Some(namespace) = namespace else { return novacron() };
    let mut command = Command::new("ip");
    command.args(["netns", "exec", namespace]).arg(novacron().get_program());
    command.env_remove("NOVACRON_DATA_DIR").env_remove("NOVACRON_SOCKET");
    command
}

/// The path of a guest image: from the test runner's variable, or else built by `cargo xtask
/// guest`.
pub fn guest(name: &str) -> PathBuf {
    let variable = format!("NOVACRON_GUEST_{}", name.to_uppercase());
    if let Some(path) = std::env::var_os(variable) {
        return path.into();
    }
    let cargo = Command::new(env!("CARGO")).args(["xtask", "guest", name]).output().unwrap();
    assert!(cargo.status.success(), "{}", String::from_utf8_lossy(&cargo.stderr));
    String::from_utf8(cargo.stdout).unwrap().lines().last().unwrap().into()
}

/// Waits until the condition holds.
pub fn eventually(what: &str, condition: impl Fn() -> bool) {
    eventually_within(TIMEOUT, what, condition);
}

pub fn eventually_within(limit: Duration, what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + limit;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// A port that nothing else takes before the test binds it. The kernel's choice for port 0 would not
/// do, because it may choose the same port again. Each running test has a range of its own.
pub fn free_port() -> u16 {
    static USED: AtomicU32 = AtomicU32::new(0);
    let slot: u32 = std::env::var("NEXTEST_TEST_GLOBAL_SLOT").map_or(0, |it| it.parse().unwrap());

    loop {
        let used = USED.fetch_add(1, Ordering::Relaxed);
        assert!(used < PORTS_PER_TEST, "the test's ports are used up");

        // The previous test of this slot may have left connections on its ports.
        let offset = (std::process::id() + used) % PORTS_PER_TEST;
        let port = u16::try_from(FIRST_PORT + slot * PORTS_PER_TEST + offset).unwrap();
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

/// The sorted entry names of a directory; empty if it does not exist.
pub fn list_dir(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut names: Vec<_> =
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

/// Runs a host program, asserts success and returns stdout.
pub fn run_on_host(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).output().unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {args:?}: {message}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub fn pid_of(vm: &Value) -> u32 {
    u32::try_from(vm["status"]["runtime"]["pid"].as_u64().unwrap()).unwrap()
}

pub fn state_of(vm: &Value) -> &str {
    vm["status"]["state"].as_str().unwrap()
}

pub fn alive(pid: u32) -> bool {
    let mut stat = String::new();
    let read =
        File::open(format!("/proc/{pid}/stat")).and_then(|mut it| it.read_to_string(&mut stat));
    read.is_ok() && !stat.contains(") Z ")
}

/// Whether the process is alive and has not been frozen.
pub fn is_running(pid: u32) -> bool {
    // The state follows the parenthesized program name; see proc_pid_stat(5).
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(") ").next().is_some_and(|rest| rest.starts_with(['R', 'S', 'D']))
}

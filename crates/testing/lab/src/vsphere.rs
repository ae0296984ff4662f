//! The govmomi vSphere simulator in `setup/vsphere-simulator`, and a second client for it.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Error, Result};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

/// Builds a command that runs in the simulator's network namespace.
type NewCommand = Box<dyn Fn(&OsStr) -> Command>;

/// A simulated vCenter server with two hosts, or an ESXi host. It stops when dropped.
pub struct VsphereSimulator {
    pub url: String,
    pub fingerprint: String,
    process: Child,
    new_command: NewCommand,
    dir: TempDir,
}

/// A VM of the simulator whose disks hold data.
pub struct VsphereGuest {
    pub id: String,
    /// The flat file of each disk.
    pub disks: Vec<PathBuf>,
}

impl VsphereSimulator {
    pub const USER: &str = "admin";
    pub const PASSWORD: &str = "secret";

    /// Builds the simulator of this checkout if necessary, and returns the program.
    pub fn build(checkout: &Path) -> Result<PathBuf> {
        let program = stdout(&mut Command::new(checkout.join("setup/vsphere-simulator/build")))?;
        Ok(program.trim().into())
    }

    /// Starts it on loopback. `args` are `-esx` and `-vms N`.
    pub fn start(program: &Path, args: &[&str]) -> Result<Self> {
        Self::spawn(program, args, Box::new(|program| Command::new(program)))
    }

    /// Starts it in the network namespace in which `example` runs its last argument.
    pub fn start_like(program: &Path, example: &Command) -> Result<Self> {
        let wrapper = example.get_program().to_owned();
        let mut prefix: Vec<_> = example.get_args().map(OsStr::to_owned).collect();
        prefix.pop();
        let new_command = move |program: &OsStr| {
            let mut command = Command::new(&wrapper);
            command.args(&prefix).arg(program);
            command
        };
        Self::spawn(program, &[], Box::new(new_command))
    }

    fn spawn(program: &Path, args: &[&str], new_command: NewCommand) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let mut command = new_command(program.as_os_str());
        command.args(args).env("TMPDIR", dir.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let (mut process, mut line) = (command.spawn()?, String::new());
        if let Some(output) = process.stdout.take() {
            BufReader::new(output).read_line(&mut line)?;
        }
        let (url, fingerprint) = line.trim().split_once(' ').unwrap_or_default();
        let (url, fingerprint) = (url.to_owned(), fingerprint.to_owned());
        let simulator = Self { url, fingerprint, process, new_command, dir };
        let (user, password) = (Self::USER, Self::PASSWORD);
        let login = format!("<userName>{user}</userName><password>{password}</password>");
        let manager = if args.contains(&"-esx") { "ha-sessionmgr" } else { "SessionManager" };
        simulator.call("Login", "SessionManager", manager, &login)?;
        Ok(simulator)
    }

    /// The arguments of `novacron` that add it as a hypervisor, with the password on stdin.
    pub fn add_args<'a>(&'a self, name: &'a str) -> Vec<&'a str> {
        let server = ["--url", self.url.as_str(), "--fingerprint", self.fingerprint.as_str()];
        let user = ["--user", Self::USER, "--password-stdin"];
        [&["hypervisor", "add", name, "--kind", "vsphere"][..], &server[..], &user[..]].concat()
    }

    /// Calls a method as another management tool would.
    pub fn call(&self, method: &str, class: &str, id: &str, arguments: &str) -> Result<String> {
        let body = format!(
            "<Envelope xmlns=\"http://schemas.xmlsoap.org/soap/envelope/\"><Body>\
             <{method} xmlns=\"urn:vim25\"><_this type=\"{class}\">{id}</_this>{arguments}\
             </{method}></Body></Envelope>"
        );
        self.request("/sdk", &["--data-binary", &body])
    }

    /// Creates a VM. `setup/vsphere-simulator/guests.go` describes the query.
    pub fn create_guest(&self, query: &str) -> Result<VsphereGuest> {
        let response = self.request(&format!("/test/vm?{query}"), &[])?;
        let mut lines = response.lines();
        let id = lines.next().unwrap_or_default().to_owned();
        Ok(VsphereGuest { id, disks: lines.map(PathBuf::from).collect() })
    }

    /// Writes to a disk as its guest would. `options` are added to the query.
    pub fn write(&self, guest: &VsphereGuest, options: &str, data: &[u8]) -> Result<()> {
        let file = self.dir.path().join("written");
        std::fs::write(&file, data)?;
        let path = format!("/test/write?vm={}&{options}", guest.id);
        self.request(&path, &["--data-binary", &format!("@{}", file.display())]).map(drop)
    }

    /// The bytes that datastore reads have sent since this was last called.
    pub fn take_sent(&self) -> Result<u64> {
        self.request("/test/sent", &[])?.parse().map_err(Error::other)
    }

    /// The SOAP calls since this was last called, as `METHOD OBJECT`.
    pub fn take_calls(&self) -> Result<Vec<String>> {
        Ok(self.request("/test/calls", &[])?.lines().map(str::to_owned).collect())
    }

    /// Sends a request with these further arguments for `curl`.
    pub fn request(&self, path: &str, args: &[&str]) -> Result<String> {
        let cookies = self.dir.path().join("cookies");
        let mut curl = (self.new_command)(OsStr::new("curl"));
        curl.args(["-sSk", "--fail-with-body", "--noproxy", "*"]).args(args);
        stdout(curl.arg("-b").arg(&cookies).arg("-c").arg(&cookies).arg(self.url.clone() + path))
    }
}

impl Drop for VsphereSimulator {
    fn drop(&mut self) {
        let _killed = self.process.kill();
        let _status = self.process.wait();
    }
}

fn stdout(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let [text, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    if !output.status.success() {
        return Err(Error::other(format!("{command:?}: {text}{errors}")));
    }
    Ok(text.into_owned())
}

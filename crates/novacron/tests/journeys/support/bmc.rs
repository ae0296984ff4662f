//! A simulated IPMI BMC; see `setup/ipmi-simulator`.

use std::fs;
use std::io::Write;
use std::net::{Ipv4Addr, UdpSocket};
use std::process::{Child, Command, Output, Stdio};

use tempfile::TempDir;

use super::daemon::{Daemon, checkout, eventually};

/// Those of the calling thread's network namespace.
const SOCKETS: &str = "/proc/thread-self/net/udp";

pub struct SimulatedBmc {
    process: Child,
    dir: TempDir,
    pub url: String,
}

impl SimulatedBmc {
    pub fn start() -> Self {
        let port = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        Self::start_at(Ipv4Addr::LOCALHOST, port)
    }

    /// Listens in the calling thread's network namespace.
    pub fn start_at(address: Ipv4Addr, port: u16) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new(checkout().join("setup/ipmi-simulator"));
        command.arg(dir.path()).arg(port.to_string()).arg(address.to_string());
        let process = command.spawn().unwrap();

        let socket = format!(" {:08X}:{port:04X} ", u32::from_ne_bytes(address.octets()));
        eventually("the BMC", || fs::read_to_string(SOCKETS).unwrap().contains(&socket));
        Self { process, dir, url: format!("ipmi://{address}:{port}") }
    }

    /// Runs `node set` with this BMC, a password and further flags.
    pub fn assign(&self, cli: &Daemon, node: &str, password: &str, flags: &[&str]) -> Output {
        let mut command = cli.command();
        command.args(["node", "set", node, "--bmc", &self.url, "--bmc-user", "fencer"]);
        command.args(["--bmc-cipher-suite", "3", "--password-stdin"]).args(flags);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        writeln!(child.stdin.take().unwrap(), "{password}").unwrap();
        child.wait_with_output().unwrap()
    }

    /// Makes a power-off kill these processes.
    pub fn supply(&self, pids: &[u32]) {
        let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
        fs::write(self.dir.path().join("off"), format!("kill -KILL {}", pids.join(" "))).unwrap();
    }

    /// Makes the BMC accept requests without acting on them, or act again.
    pub fn set_stuck(&self, is_stuck: bool) {
        let path = self.dir.path().join("stuck");
        if is_stuck { fs::write(path, "") } else { fs::remove_file(path) }.unwrap();
    }

    /// The states that were requested so far: `0` for off, and `1` for on.
    pub fn requests(&self) -> String {
        fs::read_to_string(self.dir.path().join("requests")).unwrap().replace('\n', "")
    }
}

impl Drop for SimulatedBmc {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

//! A direct QMP client. QEMU accepts one client at a time, so the daemon must be stopped.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;

use serde_json::{Value, json};

use crate::support::daemon::{Daemon, TIMEOUT};

pub struct Qmp(BufReader<UnixStream>);

impl Qmp {
    /// `vm` is the object as returned by the daemon.
    pub fn of(daemon: &Daemon, vm: &Value) -> Self {
        let run = daemon.data().join("run").join(vm["meta"]["uid"].as_str().unwrap());
        let stream = UnixStream::connect(run.join("qmp.sock")).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut qmp = Self(BufReader::new(stream));
        qmp.call("qmp_capabilities", &json!({}));
        qmp
    }

    pub fn call(&mut self, command: &str, arguments: &Value) -> Value {
        let line = json!({"execute": command, "arguments": arguments, "id": command});
        writeln!(self.0.get_mut(), "{line}").unwrap();
        loop {
            let mut line = String::new();
            assert!(self.0.read_line(&mut line).unwrap() > 0, "QEMU hung up at {command}");
            let mut response: Value = serde_json::from_str(&line).unwrap();
            // Skip the greeting and events.
            if response["id"] == command {
                assert!(response["error"].is_null(), "{command} {arguments}: {response}");
                return response["return"].take();
            }
        }
    }

    pub fn property(&mut self, path: &str, property: &str) -> Value {
        self.call("qom-get", &json!({"path": path, "property": property}))
    }

    /// Runs a human monitor (HMP) command and returns its output.
    pub fn monitor(&mut self, line: &str) -> String {
        let message = self.call("human-monitor-command", &json!({"command-line": line}));
        message.as_str().unwrap().to_owned()
    }
}

//! A QMP connection to a guest. QEMU accepts it only while no driver is connected.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use novacron_driver::Handle;
use serde_json::{Value, json};

use crate::qemu::Qemu;

pub struct Monitor(BufReader<UnixStream>);

impl Monitor {
    pub fn connect(qemu: &Qemu, handle: &Handle) -> Self {
        let socket = qemu.data.join("run").join(handle.uid.to_string()).join("qmp.sock");
        let stream = UnixStream::connect(socket).unwrap();
        stream.set_read_timeout(Some(Duration::from_mins(1))).unwrap();

        let mut monitor = Self(BufReader::new(stream));
        monitor.call("qmp_capabilities", &json!({}));
        monitor
    }

    pub fn call(&mut self, command: &str, arguments: &Value) -> Value {
        let line = json!({"execute": command, "arguments": arguments, "id": command});
        writeln!(self.0.get_mut(), "{line}").unwrap();
        loop {
            let mut line = String::new();
            assert!(self.0.read_line(&mut line).unwrap() > 0, "QEMU hung up at {command}");
            let mut response: Value = serde_json::from_str(&line).unwrap();
            if response["id"] == command {
                assert!(response["error"].is_null(), "{command} {arguments}: {response}");
                return response["return"].take();
            }
        }
    }
}

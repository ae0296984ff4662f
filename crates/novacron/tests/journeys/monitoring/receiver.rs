//! An HTTP server on loopback that records requests, and clusters with custom settings.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::cluster::membership::{server, token};
use crate::support::daemon::{Daemon, eventually};

#[derive(Clone)]
pub struct Receiver {
    pub url: String,
    bodies: Arc<Mutex<Vec<Vec<u8>>>>,
    down: Arc<AtomicBool>,
}

impl Receiver {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let receiver = Self { url, bodies: Arc::default(), down: Arc::default() };
        let serving = receiver.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // A daemon may be killed in the middle of a request.
                let _ = serving.serve(&stream);
            }
        });
        receiver
    }

    fn serve(&self, mut stream: &TcpStream) -> std::io::Result<()> {
        let (mut reader, mut head) = (BufReader::new(stream), String::new());
        while reader.read_line(&mut head)? > 0 && !head.ends_with("\r\n\r\n") {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.ok_or(std::io::ErrorKind::InvalidData)?.parse().unwrap()];
        reader.read_exact(&mut body)?;
        let status = if self.down.load(Ordering::SeqCst) { 503 } else { 200 };
        if status == 200 {
            self.bodies.lock().unwrap().push(body);
        }
        write!(stream, "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
    }

    /// While it is down, the receiver rejects every request with status 503.
    pub fn set_down(&self, down: bool) {
        self.down.store(down, Ordering::SeqCst);
    }

    /// The bodies of the accepted requests.
    pub fn bodies(&self) -> Vec<Vec<u8>> {
        self.bodies.lock().unwrap().clone()
    }

    /// The alerts of a rule in all webhook requests so far.
    pub fn alerts(&self, rule: &str, status: &str) -> Vec<Value> {
        let mut alerts = Vec::new();
        for body in self.bodies() {
            let body: Value = serde_json::from_slice(&body).unwrap();
            alerts.extend(body["alerts"].as_array().unwrap().iter().cloned());
        }
        alerts.retain(|alert| alert["labels"]["alertname"] == rule && alert["status"] == status);
        alerts
    }

    /// Waits for the first notification of a rule's alert with this status.
    pub fn wait_for(&self, rule: &str, status: &str) -> Value {
        eventually(&format!("{rule} {status}"), || !self.alerts(rule, status).is_empty());
        self.alerts(rule, status).remove(0)
    }
}

/// Starts one daemon for each name and role, all with the same settings.
pub fn cluster(dir: &Path, settings: &str, members: &[(&str, &str)]) -> Vec<Daemon> {
    let file = dir.join("settings.toml");
    std::fs::write(&file, settings).unwrap();
    let mut nodes: Vec<Daemon> = Vec::new();
    for (name, role) in members {
        let mut node = server(dir, name, &["--config", file.to_str().unwrap()]);
        if let Some(first) = nodes.first() {
            node.add_args(&["--join", &token(first, &["--role", role])]);
        }
        node.up();
        nodes.push(node);
    }
    let voters = members.iter().filter(|(_, role)| *role == "voter").count();
    nodes[0].until(&["cluster", "status"], "all voters", |status| status["voters"] == voters);
    nodes
}

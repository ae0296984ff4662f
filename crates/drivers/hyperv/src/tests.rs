//! Tests of the driver: its protocol with fixtures, with recordings of real Windows machines, and
//! its script in real PowerShell.

mod protocol;
mod recorded;
mod script;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use novacron_driver::remote::NewVm;
use novacron_model::compute::vm::Firmware;
use novacron_model::{Bytes, Error, Result};

use crate::winrm::{Output, Shell, Transport, Winrm};

/// Returns prepared responses in order, and keeps the requests.
struct Replay {
    responses: Mutex<VecDeque<String>>,
    requests: Arc<Mutex<Vec<String>>>,
}

#[async_trait]
impl Transport for Replay {
    fn url(&self) -> &'static str {
        "https://hv1:5986/wsman"
    }

    async fn post(&self, envelope: String) -> Result<String> {
        self.requests.lock().unwrap().push(envelope);
        let next = self.responses.lock().unwrap().pop_front();
        next.ok_or_else(|| Error::unavailable("the connection was closed"))
    }
}

/// Runs a command against these responses, and returns its result and the requests.
async fn replay(responses: Vec<String>, stdin: &[u8]) -> (Result<Output>, Vec<String>) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let responses = Mutex::new(responses.into());
    let client = Winrm::new(Replay { responses, requests: Arc::clone(&requests) });
    let result = client.run("powershell.exe", &["-"], stdin).await;
    let requests = requests.lock().unwrap().clone();
    (result, requests)
}

/// The text after the first `start`, up to the next `end`.
fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

/// The last part of a request's action, such as `Create`.
fn action(request: &str) -> &str {
    let uri = between(request, ":Action s:mustUnderstand=\"true\">", "<").unwrap();
    uri.rsplit('/').next().unwrap()
}

fn new_vm(name: &str) -> NewVm {
    NewVm {
        name: name.to_owned(),
        host: "host".to_owned(),
        cpus: 2,
        memory: Bytes::gib(4),
        firmware: Firmware::Uefi,
        disks: vec![Bytes::gib(8), Bytes::gib(1)],
        networks: Vec::new(),
        datastore: None,
    }
}

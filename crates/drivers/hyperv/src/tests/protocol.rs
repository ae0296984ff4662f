//! The client's handling of responses, and what it sends to PowerShell.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use novacron_driver::remote::{NewVm, RemoteHypervisor};
use novacron_model::{Code, Result};
use serde_json::Value;

use super::{action, between, new_vm, replay};
use crate::HyperV;
use crate::winrm::https::listener_url;
use crate::winrm::{Output, Shell, response};

const CREATED: &str = "<Selector Name='ShellId'>a&amp;b</Selector>";
const STARTED: &str = "<CommandResponse><CommandId>1</CommandId></CommandResponse>";
const DONE: &str = "<CommandState State='x/Done'><ExitCode>3221225786</ExitCode></CommandState>";

fn envelopes(bodies: &[&str]) -> Vec<String> {
    bodies.iter().map(|body| format!("<Envelope><Body>{body}</Body></Envelope>")).collect()
}

/// The command line and the standard input of each call.
type Calls = Arc<Mutex<Vec<(String, String)>>>;

struct FixedOutput {
    output: Output,
    calls: Calls,
}

#[async_trait]
impl Shell for FixedOutput {
    async fn run(&self, program: &str, arguments: &[&str], stdin: &[u8]) -> Result<Output> {
        let line = format!("{program} {}", arguments.join(" "));
        self.calls.lock().unwrap().push((line, String::from_utf8(stdin.to_vec()).unwrap()));
        Ok(self.output.clone())
    }
}

fn driver(stdout: &str, stderr: &str) -> (HyperV, Calls) {
    let output = Output { exit_code: 1, stdout: stdout.into(), stderr: stderr.into() };
    let calls = Calls::default();
    (HyperV::with_shell(Box::new(FixedOutput { output, calls: Arc::clone(&calls) })), calls)
}

#[tokio::test]
async fn long_input_is_sent_in_chunks_that_fit_an_envelope() {
    let stdin = vec![b'x'; 100_000];
    let (result, requests) = replay(envelopes(&[CREATED, STARTED, "", "", DONE, ""]), &stdin).await;
    assert_eq!(result.unwrap().exit_code, 0xc000_013a);
    let actions: Vec<&str> = requests.iter().map(|request| action(request)).collect();
    assert_eq!(actions, ["Create", "Command", "Send", "Send", "Receive", "Delete"]);
    assert!(requests[2].contains("End=\"false\"") && requests[3].contains("End=\"true\""));
    let data = |request: &String| {
        STANDARD.decode(between(request, "Name=\"stdin\">", "<").unwrap()).unwrap()
    };
    assert_eq!(requests[2..4].iter().flat_map(data).collect::<Vec<_>>(), stdin);
    for request in &requests[1..] {
        assert!(request.len() < 153_600);
        assert_eq!(response::parse(request).unwrap().shell_id.as_deref(), Some("a&b"));
    }
}

#[tokio::test]
async fn the_shell_is_deleted_after_a_failure() {
    for failure in ["<Fault/>", "<Stream Name='stdout'>!</Stream>", "<unclosed>"] {
        let (result, requests) = replay(envelopes(&[CREATED, STARTED, failure]), b"").await;
        assert_eq!(result.unwrap_err().code, Code::Unavailable, "{failure}");
        assert_eq!(action(requests.last().unwrap()), "Delete");
    }
}

#[test]
fn malformed_responses_are_rejected() {
    let deep = format!("<Envelope>{}", "<a>".repeat(100));
    let entity = "<!DOCTYPE a [<!ENTITY e 'x'>]><Envelope>&e;</Envelope>";
    for text in ["", "<html><body>IIS</body></html>", "<Envelope><Body>", deep.as_str(), entity] {
        assert_eq!(response::parse(text).unwrap_err().code, Code::Unavailable, "{text}");
    }
    assert!(response::parse("\u{feff}<?xml version='1.0'?>\r\n<Envelope/>").is_ok());
}

#[test]
fn a_url_gets_the_default_port_and_path() {
    let url = |text: &str| listener_url(text).map(String::from);
    assert_eq!(url("https://hv1").unwrap(), "https://hv1:5986/wsman");
    assert_eq!(url("https://hv1:443/").unwrap(), "https://hv1/wsman");
    assert_eq!(url("https://[::1]:8443/other").unwrap(), "https://[::1]:8443/other");
    for text in ["http://hv1:5985/wsman", "https://user:secret@hv1", "hv1"] {
        assert_eq!(url(text).unwrap_err().code, Code::Invalid, "{text}");
    }
}

#[tokio::test]
async fn user_text_changes_neither_the_command_line_nor_the_script() {
    let result = format!("noise\r\nnovacron-result:{}\r\n", STANDARD.encode(r#"{"value":"id"}"#));
    let (driver, calls) = driver(&result, "");
    let text = "'; Stop-Computer; $(exit) \u{2019} `\"\r\n%PATH% & 名";
    let unusual = NewVm { networks: vec![text.to_owned()], ..new_vm("a'$(b)") };
    assert_eq!(driver.create(&new_vm("plain")).await.unwrap(), "id");
    assert_eq!(driver.create(&unusual).await.unwrap(), "id");
    let calls = calls.lock().unwrap();
    assert_eq!(calls[0].0, calls[1].0);
    assert!(calls[0].0.len() < 8191, "the limit of cmd.exe");
    let lines: Vec<&str> = calls[1].1.lines().collect();
    assert_eq!((lines.len(), calls[0].1.lines().next()), (2, Some(lines[0])));
    let request: Value = serde_json::from_slice(&STANDARD.decode(lines[1]).unwrap()).unwrap();
    assert_eq!(request["switches"][0], text);
}

#[tokio::test]
async fn names_that_leave_the_directory_never_reach_the_host() {
    let (driver, calls) = driver("", "");
    let stored = |path: &str| NewVm { datastore: Some(path.to_owned()), ..new_vm("web") };
    for vm in [new_vm("..\\web"), new_vm("c:web"), stored("\\\\server\\share"), stored("//a/b")] {
        assert_eq!(driver.create(&vm).await.unwrap_err().code, Code::Invalid, "{vm:?}");
    }
    assert!(calls.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_missing_result_is_not_a_missing_vm() {
    let stderr = "#< CLIXML\r\n<Objs><Obj S=\"progress\"/>\
        <S S=\"Error\">Out of &lt;memory&gt;._x000D__x000A_</S></Objs>";
    let (driver, _) = driver("", stderr);
    let error = driver.vm("id").await.unwrap_err();
    assert_eq!(error.code, Code::Unavailable);
    assert_eq!(error.message, "PowerShell exited with status 1 and no result: Out of <memory>");
}

//! Replays exchanges that the pypsrp and WinRb projects recorded with real Windows machines.

use std::path::PathBuf;

use novacron_model::{Code, Result};
use serde::Deserialize;

use super::{action, between, replay};
use crate::winrm::{Output, response};

#[derive(Deserialize)]
struct Recording {
    messages: Vec<Exchange>,
}

#[derive(Deserialize)]
struct Exchange {
    request: String,
    response: String,
}

fn path(name: &str) -> PathBuf {
    let data = std::env::var_os("NOVACRON_DATA").expect("NOVACRON_DATA names the public data");
    let set = std::env::split_paths(&data).map(|root| root.join("winrm")).find(|set| set.is_dir());
    set.expect("`make data` downloads the data set \"winrm\"").join(name)
}

fn read(name: &str) -> String {
    std::fs::read_to_string(path(name)).unwrap()
}

fn exchanges(file: &str) -> Vec<Exchange> {
    serde_norway::from_str::<Recording>(&read(&format!("pypsrp/{file}"))).unwrap().messages
}

/// Replays a recording's first command, and checks that our requests have the recorded actions and
/// shell IDs. Our client sends no `Signal`, because `Delete` stops the command.
async fn run(name: &str, stdin: &[u8]) -> Result<Output> {
    let mut recorded = exchanges(&format!("{name}.yml"));
    recorded.retain(|exchange| action(&exchange.request) != "Signal");
    let delete = recorded.iter().position(|exchange| action(&exchange.request) == "Delete");
    recorded.truncate(delete.unwrap() + 1);
    let responses = recorded.iter().map(|exchange| exchange.response.clone()).collect();
    let (result, requests) = replay(responses, stdin).await;
    assert_eq!(requests.len(), recorded.len(), "{name}");
    for (ours, exchange) in requests.iter().zip(&recorded) {
        let parts = [
            (":Action s:mustUnderstand=\"true\">", "<"),
            (":ResourceURI s:mustUnderstand=\"true\">", "<"),
            ("Name=\"ShellId\">", "<"),
            ("<rsp:Stream CommandId=\"", "\""),
            ("<rsp:DesiredStream CommandId=\"", "</"),
        ];
        // One recording replaces the command ID on purpose.
        for (start, end) in parts.into_iter().take(if result.is_ok() { 5 } else { 3 }) {
            assert_eq!(between(ours, start, end), between(&exchange.request, start, end), "{name}");
        }
    }
    result
}

#[tokio::test]
#[ignore = "needs the public data in NOVACRON_DATA"]
async fn commands_return_their_recorded_output() {
    let cases = [
        ("winrs_standard", "hi\r\n", "", 0),
        ("winrs_stderr_rc", "out \r\n", "err \r\n", 1),
        ("winrs_unicode", "こんにちは\n", "", 0),
        ("winrs_operation_timeout", "hi\nhi again\n", "", 0),
    ];
    for (name, stdout, stderr, exit_code) in cases {
        let expected = Output { exit_code, stdout: stdout.into(), stderr: stderr.into() };
        assert_eq!(run(name, b"").await, Ok(expected), "{name}");
    }
    let output = run("winrs_send", &vec![b' '; 70_000]).await.unwrap();
    assert_eq!(output.stdout, b"output 1\noutput 2\n");
    let output = run("client_execute_cmd", b"").await.unwrap();
    assert!(output.stdout.ends_with(b"bytes free\r\n"));
}

#[tokio::test]
#[ignore = "needs the public data in NOVACRON_DATA"]
async fn faults_are_reported_with_their_most_specific_message() {
    let error = run("winrs_bad_cmd_id", b"").await.unwrap_err();
    assert!(error.message.contains("a command identifier that does not exist"), "{error}");
    let faults = [
        ("soap_fault_v1", "The specified class does not exist in the given namespace"),
        ("soap_fault_v2", "The specified class does not exist in the given namespace"),
        ("wmi_error_v2", "a maximum number of 30 concurrent shells"),
    ];
    for (name, text) in faults {
        let error = replay(vec![read(&format!("winrb/{name}.xml"))], b"").await.0.unwrap_err();
        assert_eq!(error.code, Code::Unavailable);
        assert!(error.message.contains(text), "{name}: {error}");
    }
}

#[test]
#[ignore = "needs the public data in NOVACRON_DATA"]
fn every_recorded_response_is_read() {
    let mut count = 0;
    for entry in std::fs::read_dir(path("pypsrp")).unwrap() {
        let file = entry.unwrap().file_name().into_string().unwrap();
        for exchange in if file == "LICENSE" { Vec::new() } else { exchanges(&file) } {
            let parsed = response::parse(&exchange.response).unwrap();
            let has = |text: &str| exchange.response.contains(text);
            assert_eq!(parsed.fault.is_some(), has("<s:Fault>"), "{file}");
            assert_eq!(parsed.shell_id.is_some(), has("/CreateResponse<"), "{file}");
            assert_eq!(parsed.done, has("CommandState/Done"), "{file}");
            count += 1;
        }
    }
    assert_eq!(count, 95);
    for name in ["winrb/open_shell_v1.xml", "winrb/open_shell_v2.xml"] {
        assert!(response::parse(&read(name)).unwrap().shell_id.is_some(), "{name}");
    }
}

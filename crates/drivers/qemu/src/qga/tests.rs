//! Tests of the client against slow, noisy and hostile agents.

use tokio::io::{AsyncBufReadExt, BufReader};

use super::*;

/// A fake agent that answers syncs correctly and other commands with `script`.
fn agent(script: impl Fn(&Value) -> Vec<u8> + Send + 'static) -> Qga {
    let (local, remote) = UnixStream::pair().unwrap();
    tokio::spawn(async move {
        let (read, mut write) = remote.into_split();
        let mut read = BufReader::new(read);
        let mut line = Vec::new();
        while let Ok(1..) = read.read_until(b'\n', &mut line).await {
            let start = line.iter().rposition(|byte| *byte == 0xff).map_or(0, |at| at + 1);
            let command: Value = serde_json::from_slice(&line[start..]).unwrap();
            let response = if command["execute"] == "guest-sync-delimited" {
                format!("{{\"return\": {}}}\n", command["arguments"]["id"]).into_bytes()
            } else {
                script(&command)
            };
            let mark: &[u8] = if start > 0 { b"\xff" } else { b"" };
            write.write_all(&[mark, &response].concat()).await.unwrap();
            line.clear();
        }
    });
    Qga::new(local)
}

#[tokio::test]
async fn response_is_read_after_sync() {
    let mut qga = agent(|_| b"{\"return\": {\"version\": \"9\", \"new\": 1}}\n".to_vec());
    qga.sync().await.unwrap();
    assert_eq!(qga.call("guest-info", Value::Null).await.unwrap()["version"], "9");
    qga.sync().await.unwrap();
}

#[tokio::test]
async fn only_a_clean_and_recent_response_continues_a_series() {
    let mut qga = agent(|_| b"{\"return\": 1}\n".to_vec());
    qga.sync().await.unwrap();
    qga.call("guest-ping", Value::Null).await.unwrap();
    tokio::time::sleep(SERIES_GAP).await;
    assert!(!qga.is_in_series());
    // In the future, so that the test does not depend on the machine's speed.
    qga.responded = qga.responded.map(|time| time + CALL_TIMEOUT);
    assert!(qga.is_in_series());
    qga.buffer.extend_from_slice(b"{");
    assert!(!qga.is_in_series());
    qga.buffer.clear();
    qga.send("guest-shutdown", Value::Null).await.unwrap();
    assert!(!qga.is_in_series(), "its response may still come");
}

#[tokio::test]
async fn stale_responses_are_skipped() {
    // The port holds a partial response, a complete one, and the response to another sync.
    let mut qga = agent(|_| b"{\"return\": \"mine\"}\n".to_vec());
    qga.buffer.extend_from_slice(b": 1}\n{\"return\": \"old\"}\n\xff{\"return\": 1}\n{\"ret");
    qga.sync().await.unwrap();
    assert_eq!(qga.call("guest-ping", Value::Null).await.unwrap(), "mine");
}

#[tokio::test]
async fn errors_keep_agent_message() {
    let mut qga = agent(|command| {
        let class = if command["execute"] == "guest-new" { "CommandNotFound" } else { "X" };
        let response = json!({"error": {"class": class, "desc": "permission denied"}});
        format!("{response}\n").into_bytes()
    });
    qga.sync().await.unwrap();
    let unknown = qga.call("guest-new", Value::Null).await.unwrap_err();
    assert_eq!(unknown.to_string(), "the guest agent does not support guest-new");
    let refused = qga.call("guest-exec", Value::Null).await.unwrap_err();
    assert_eq!(refused.to_string(), "permission denied");
}

#[tokio::test]
async fn port_without_agent_times_out() {
    let (local, _remote) = UnixStream::pair().unwrap();
    let mut qga = Qga::new(local);
    qga.sync_timeout = Duration::from_millis(50);
    assert!(matches!(qga.sync().await, Err(QgaError::NoResponse)));
}

#[tokio::test]
async fn invalid_response_counts_as_no_response() {
    let mut qga = agent(|_| b"\x00\xfenonsense\n".to_vec());
    qga.sync().await.unwrap();
    assert!(matches!(qga.call("guest-info", Value::Null).await, Err(QgaError::NoResponse)));
}

#[tokio::test]
async fn a_response_may_take_many_reads() {
    const LENGTH: usize = 1 << 20;
    let mut qga = agent(|_| format!("{{\"return\": \"{}\"}}\n", "x".repeat(LENGTH)).into_bytes());
    qga.sync().await.unwrap();
    let response = qga.call("guest-exec-status", Value::Null).await.unwrap();
    assert_eq!(response.as_str().unwrap().len(), LENGTH);
}

//! Tests of the client against a peer that sends arbitrary data at any time.

use proptest::prelude::*;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use super::*;

const GREETING: &[u8] = b"{\"QMP\": {\"version\": {}, \"capabilities\": [\"oob\"]}}\n";

/// A fake peer that sends the greeting, then responds to each command with `script`'s output.
async fn peer(stream: UnixStream, script: impl Fn(&str, u64) -> Vec<u8>) {
    let (read, mut write) = stream.into_split();
    write.write_all(GREETING).await.unwrap();
    let mut lines = BufReader::new(read).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let command: Value = serde_json::from_str(&line).unwrap();
        let name = command["execute"].as_str().unwrap();
        let id = command["id"].as_u64().unwrap();
        let response = if name == "qmp_capabilities" { ok(id) } else { script(name, id) };
        if write.write_all(&response).await.is_err() {
            return;
        }
    }
}

fn ok(id: u64) -> Vec<u8> {
    format!("{{\"return\": {{}}, \"id\": {id}}}\r\n").into_bytes()
}

async fn connect(
    script: impl Fn(&str, u64) -> Vec<u8> + Send + Sync + 'static,
) -> (Qmp, broadcast::Receiver<Event>) {
    let (local, remote) = UnixStream::pair().unwrap();
    tokio::spawn(peer(remote, script));
    Qmp::connect(local).await.unwrap()
}

#[tokio::test]
async fn invalid_lines_and_unknown_fields_are_ignored() {
    let (qmp, mut events) = connect(|_, id| {
        let mut output = b"\n{}\nnull\n\xff\xfe\n{\"return\": 1}\n{\"id\": 99999, \"return\": 2}\n\
            {\"id\": \"x\", \"error\": 3}\n{\"event\": \"NEWER\", \"data\": {\"a\": [1]}, \"x\": 1}\n"
            .to_vec();
        output.extend(format!("{{\"return\": {{\"new\": 7}}, \"id\": {id}, \"y\": 0}}\n").bytes());
        output
    })
    .await;
    assert_eq!(qmp.call("query-status", Value::Null).await.unwrap()["new"], 7);
    let event = events.recv().await.unwrap();
    assert_eq!((event.name.as_str(), &event.data["a"]), ("NEWER", &json!([1])));
}

#[tokio::test]
async fn responses_are_matched_by_id() {
    let (qmp, _events) = connect(|name, id| match name {
        // Answered only together with the second call.
        "first" => Vec::new(),
        _ => format!(
            "{{\"return\": \"second\", \"id\": {id}}}\n{{\"return\": \"first\", \"id\": {}}}\n",
            id - 1
        )
        .into_bytes(),
    })
    .await;
    let (first, second) =
        tokio::join!(qmp.call("first", Value::Null), qmp.call("second", Value::Null));
    assert_eq!((first.unwrap(), second.unwrap()), (json!("first"), json!("second")));
}

#[tokio::test]
async fn error_keeps_qemu_class_and_message() {
    let (qmp, _events) = connect(|_, id| {
        format!("{{\"error\": {{\"class\": \"New\", \"desc\": \"no disk\"}}, \"id\": {id}}}\n")
            .into_bytes()
    })
    .await;
    let error = qmp.call("eject", Value::Null).await.unwrap_err();
    assert_eq!(error.to_string(), "QEMU refused eject: no disk");
    assert!(matches!(error, QmpError::Refused { class, .. } if class == "New"));
}

#[tokio::test]
async fn call_fails_when_connection_closes() {
    let (local, remote) = UnixStream::pair().unwrap();
    let task = tokio::spawn(peer(remote, |_, _| Vec::new()));
    let (qmp, _events) = Qmp::connect(local).await.unwrap();
    let call = qmp.call("query-status", Value::Null);
    let (result, ()) = tokio::join!(call, async { task.abort() });
    assert!(matches!(result, Err(QmpError::Closed)), "{result:?}");
}

#[tokio::test]
async fn a_response_just_before_the_connection_closes_is_returned() {
    // A random choice between the response and the close would pass half of the rounds.
    for _ in 0..32 {
        let (local, remote) = UnixStream::pair().unwrap();
        tokio::spawn(async move {
            let (read, mut write) = remote.into_split();
            write.write_all(GREETING).await.unwrap();
            let mut lines = BufReader::new(read).lines();
            for id in [1, 2] {
                lines.next_line().await.unwrap();
                write.write_all(&ok(id)).await.unwrap();
            }
        });

        let (qmp, _events) = Qmp::connect(local).await.unwrap();
        qmp.call("quit", Value::Null).await.unwrap();
    }
}

#[tokio::test]
async fn call_to_unresponsive_peer_times_out() {
    let (local, remote) = UnixStream::pair().unwrap();
    tokio::spawn(peer(remote, |_, _| Vec::new()));
    let (mut qmp, _events) = Qmp::connect(local).await.unwrap();
    qmp.time_limit = Duration::from_millis(50);
    let result = qmp.call("query-status", Value::Null).await;
    assert!(matches!(result, Err(QmpError::Timeout { .. })), "{result:?}");
    assert!(qmp.pending.lock().is_empty());
}

#[tokio::test]
async fn oversized_line_closes_connection() {
    let (qmp, _events) = connect(|_, _| vec![b'x'; LINE_MAX + 2]).await;
    let result = qmp.call("query-status", Value::Null).await;
    assert!(matches!(result, Err(QmpError::Closed)), "{result:?}");
}

proptest! {
    #[test]
    fn arbitrary_bytes_do_not_panic(line in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = wire::read(&line);
    }

    #[test]
    fn arbitrary_json_does_not_panic(
        key in "QMP|event|id|return|error|data",
        value in "null|1|-1|1e99|\"\"|\\[\\]|\\{\\}|\\{\"desc\": 1\\}|18446744073709551616",
    ) {
        let _ = wire::read(format!("{{\"{key}\": {value}, \"id\": 3}}").as_bytes());
        let _ = wire::read(format!("{{\"{key}\": {value}}}").as_bytes());
    }
}

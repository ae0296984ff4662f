//! Guest access: serial console, logs, commands and files.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::{StreamExt, TryStreamExt};
use novacron_model::Code;
use novacron_model::compute::vm::{RestartPolicy, VmState};
use novacron_model::request::{ExecRequest, LogSource};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::fixture::Fixture;

async fn text(stream: novacron_agent::ByteStream) -> String {
    let chunks: Vec<bytes::Bytes> = stream.try_collect().await.unwrap();
    String::from_utf8(chunks.concat()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn serial_console_replays_history_then_streams() {
    let fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    let agent = fixture.agent.as_ref().unwrap();
    let mut console = agent.serial(&fixture.vm("web"), 65536).await.unwrap();
    console.write_all(b"echo typed here\r").await.unwrap();
    let mut seen = Vec::new();
    while !String::from_utf8_lossy(&seen).contains("\ntyped here") {
        let mut buffer = [0; 1024];
        let read = console.read(&mut buffer).await.unwrap();
        assert!(read > 0, "the line ended after {}", String::from_utf8_lossy(&seen));
        seen.extend_from_slice(&buffer[..read]);
    }
    assert!(String::from_utf8_lossy(&seen).contains("guest is up: web"));
    let log = agent.log(&fixture.vm("web"), LogSource::Serial, 1 << 20, false).await.unwrap();
    assert!(text(log).await.contains("typed here"));
}

#[tokio::test(start_paused = true)]
async fn commands_and_files_go_through_the_guest_agent() {
    let fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    let (agent, web) = (fixture.agent.as_ref().unwrap(), fixture.vm("web"));
    let argv = vec!["echo".to_owned(), "hello".to_owned()];
    let exec = ExecRequest { argv, env: Vec::new(), user: None, stdin: None, timeout: None };
    let result = agent.exec(&web, exec).await.unwrap();
    assert_eq!((result.exit_code, result.stdout), (0, STANDARD.encode("hello\n")));

    let content = futures::stream::iter(["one ", "two"].map(|s| Ok(bytes::Bytes::from(s)))).boxed();
    agent.push(&web, "/etc/motd", None, content).await.unwrap();
    assert_eq!(text(agent.pull(&web, "/etc/motd").await.unwrap()).await, "one two");
    let missing = agent.pull(&web, "/nowhere").await.err().unwrap();
    assert!(missing.message.contains("/nowhere"), "{missing}");
}

#[tokio::test(start_paused = true)]
async fn guest_agent_reports_the_hostname() {
    let fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    let hostname = |fixture: &Fixture| fixture.runtime("web").agent.map(|agent| agent.hostname);
    fixture.wait_until("the guest agent", |fixture| hostname(fixture).is_some()).await;
    assert_eq!(hostname(&fixture).as_deref(), Some("web"));
    fixture.stop("web", 60, true).await;
    fixture.wait_state("web", VmState::Stopped).await;
    assert_eq!(hostname(&fixture), None);
}

#[tokio::test(start_paused = true)]
async fn guest_access_fails_for_a_stopped_vm() {
    let fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    fixture.stop("web", 60, true).await;
    fixture.wait_state("web", VmState::Stopped).await;
    let (agent, web) = (fixture.agent.as_ref().unwrap(), fixture.vm("web"));
    let errors = [
        agent.serial(&web, 0).await.err(),
        agent.screen(&web).await.err(),
        agent.pull(&web, "/etc/motd").await.err(),
    ];
    for error in errors.map(Option::unwrap) {
        assert_eq!(
            (error.code, error.message.as_str()),
            (Code::Conflict, "VM \"web\" is not running")
        );
    }
    // Its last output is still available.
    let log = agent.log(&web, LogSource::Serial, 1 << 20, true).await.unwrap();
    assert!(text(log).await.contains("guest is up: web"));
}

#[tokio::test(start_paused = true)]
async fn agent_log_records_actions_and_can_be_followed() {
    let fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    let (agent, web) = (fixture.agent.as_ref().unwrap(), fixture.vm("web"));
    let log = text(agent.log(&web, LogSource::Agent, 1 << 20, false).await.unwrap()).await;
    let fragments = ["creating", "starting\n", " start\n", "the guest is process", " running\n"];
    let positions: Vec<_> = fragments.iter().filter_map(|fragment| log.find(fragment)).collect();
    assert!(positions.len() == fragments.len() && positions.is_sorted(), "{log}");

    let mut more = agent.log(&web, LogSource::Agent, 0, true).await.unwrap();
    fixture.stop("web", 60, true).await;
    let mut seen = String::new();
    while !seen.contains(" stopped\n") {
        seen += str::from_utf8(&more.next().await.unwrap().unwrap()).unwrap();
    }
    assert!(seen.contains("was stopped") && !seen.contains(" running\n"), "{seen}");
}

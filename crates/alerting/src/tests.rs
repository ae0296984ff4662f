//! The service with an in-memory store, scripted metrics and receivers on loopback.

mod fixture;
mod receivers;

use std::sync::Arc;
use std::time::Duration;

use novacron_model::monitoring::alert::AlertState;
use novacron_model::monitoring::query::Projects;
use novacron_model::{Alert, AlertRoute, AlertRule, Seconds, Silence};
use serde_json::{Value, json};

use crate::{Finding, Sources};
use fixture::{FixedSource, Fixture, until};
use receivers::{Receiver, Reply};

const RULE: &str = r#"{"scope": "cluster", "expr": "x", "summary": "{{ $labels.vm }} <!here>"}"#;

fn with_rule(vms: &[&str]) -> Fixture {
    let fixture = Fixture::new();
    fixture.metrics.set(vms, false);
    fixture.create::<AlertRule>("busy", &serde_json::from_str(RULE).unwrap());
    fixture
}

fn route(url: &str) -> Value {
    json!({"scope": "cluster", "url": url, "group_wait": 0, "group_interval": 1})
}

fn states(body: &Value) -> Vec<String> {
    let alerts = body["alerts"].as_array().unwrap().iter();
    let mut states: Vec<String> = alerts
        .map(|it| format!("{} {}", it["labels"]["vm"], it["status"]).replace('"', ""))
        .collect();
    states.sort();
    states
}

#[tokio::test]
async fn a_new_leader_neither_repeats_nor_loses_notifications() {
    let (fixture, mut hook) = (with_rule(&["a", "b"]), Receiver::http(vec![]).await);
    fixture.create::<AlertRoute>("ops", &route(&hook.url));
    let leader = fixture.lead();
    assert_eq!(states(&hook.json().await), ["a firing", "b firing"]);
    until(|| fixture.route("ops").delivery.sent.is_some()).await;
    drop(leader);
    fixture.metrics.set(&["b"], false);
    let _leader = fixture.lead();
    assert_eq!(states(&hook.json().await), ["a resolved", "b firing"]);
    fixture.metrics.set(&[], false);
    let last = hook.json().await;
    assert_eq!(
        (states(&last), &last["status"]),
        (vec!["b resolved".to_owned()], &json!("resolved"))
    );
}

#[tokio::test]
async fn a_hanging_receiver_is_retried_and_blocks_no_other() {
    let fixture = with_rule(&["a"]);
    let mut slow = Receiver::http(vec![Reply::Hang, Reply::Status(500)]).await;
    let mut chat = Receiver::http(vec![]).await;
    fixture.create::<AlertRoute>("a-slow", &route(&format!("{}/secret", slow.url)));
    let mut slack = route(&chat.url);
    slack["receiver"] = "slack".into();
    fixture.create::<AlertRoute>("chat", &slack);
    let _leader = fixture.lead();
    assert_eq!(chat.json().await["text"], "[FIRING:1] busy\nwarning: busy: a &lt;!here&gt;");
    let error = || fixture.route("a-slow").delivery.error.unwrap_or_default();
    until(|| error().contains("did not respond")).await;
    until(|| error().contains("500")).await;
    until(|| fixture.route("a-slow").delivery.sent.is_some()).await;
    for _ in 0..3 {
        assert_eq!(states(&slow.json().await), ["a firing"]);
    }
    assert_eq!(error(), "");
}

#[tokio::test]
async fn a_busy_receiver_gets_no_group_before_the_time_that_it_names() {
    let fixture = with_rule(&["a", "b"]);
    let mut chat = Receiver::http(vec![Reply::RetryAfter { status: 429, seconds: 3 }]).await;
    let mut spec = route(&chat.url);
    spec["group_by"] = json!(["vm"]);
    fixture.create::<AlertRoute>("chat", &spec);
    let started = std::time::Instant::now();
    let _leader = fixture.lead();
    chat.text().await;
    let first = states(&chat.json().await);
    assert!(started.elapsed().as_secs() >= 3, "{:?}", started.elapsed());
    assert_ne!(states(&chat.json().await), first);
}

#[tokio::test]
async fn a_refused_group_does_not_delay_the_others() {
    let fixture = with_rule(&["a", "b"]);
    let mut chat = Receiver::http(vec![Reply::RetryAfter { status: 413, seconds: 1800 }]).await;
    let mut spec = route(&chat.url);
    spec["group_by"] = json!(["vm"]);
    fixture.create::<AlertRoute>("chat", &spec);
    let _leader = fixture.lead();
    let refused = states(&chat.json().await);
    assert_ne!(states(&chat.json().await), refused);
}

#[tokio::test]
async fn a_silenced_alert_is_sent_only_after_the_silence() {
    let (fixture, mut hook) = (with_rule(&["batch-7", "db"]), Receiver::http(vec![]).await);
    let ends = crate::now().plus(Seconds(3600));
    let silence = json!({"scope": "cluster", "matchers": {"vm": "batch-*"}, "ends": ends});
    fixture.create::<Silence>("quiet", &silence);
    fixture.create::<AlertRoute>("ops", &route(&hook.url));
    let _leader = fixture.lead();
    assert_eq!(states(&hook.json().await), ["db firing"]);
    fixture.delete::<Silence>("quiet");
    assert_eq!(states(&hook.json().await), ["batch-7 firing", "db firing"]);
}

#[tokio::test]
async fn a_partial_result_resolves_nothing() {
    let fixture = with_rule(&["a"]);
    let _leader = fixture.lead();
    let state = || fixture.list::<Alert>().first().map(|alert| alert.status.state);
    until(|| state() == Some(AlertState::Firing)).await;
    fixture.metrics.set(&[], true);
    let asked = fixture.metrics.asked().len();
    until(|| fixture.metrics.asked().len() > asked + 10).await;
    assert_eq!(state(), Some(AlertState::Firing));
    fixture.metrics.set(&[], false);
    until(|| state() == Some(AlertState::Resolved)).await;
}

#[tokio::test]
async fn a_new_leader_keeps_only_the_alerts_of_sources_that_need_a_warm_up() {
    let fixture = Fixture::new();
    let lead = |node: &str| {
        let findings = vec![Finding::new("a fault").label("node", node)];
        let mut sources = Sources::new();
        for (rule, needs_warm_up) in [("certificate-expiry", true), ("quorum-at-risk", false)] {
            let findings = findings.clone();
            sources.insert(rule, Arc::new(FixedSource { findings, needs_warm_up }));
        }

        // With this interval, each leader evaluates the rules once.
        fixture.lead_with(sources, Duration::from_hours(1))
    };
    let alerts_for = |node: &str| {
        let mut alerts = fixture.list::<Alert>();
        alerts.retain(|alert| alert.spec.labels["node"] == node);
        alerts.into_iter().map(|alert| alert.spec.rule).collect::<Vec<_>>()
    };

    let leader = lead("a");
    until(|| alerts_for("a").len() == 2).await;
    drop(leader);

    let _leader = lead("b");
    until(|| alerts_for("b").len() == 2).await;
    assert_eq!(alerts_for("a"), ["certificate-expiry"]);
}

#[tokio::test]
async fn a_project_queries_only_its_series_and_cannot_reach_the_host() {
    let (fixture, hook) = (Fixture::new(), Receiver::http(vec![]).await);
    fixture.metrics.set(&["a"], false);
    fixture.create::<AlertRule>("busy", &json!({"expr": "x"}));
    let port = hook.url.rsplit(':').next().unwrap();
    let hosts = ["127.0.0.1", "localhost", "2130706433", "0x7f.1", "[::ffff:127.0.0.1]"];
    for (index, host) in hosts.iter().enumerate() {
        let spec = json!({"url": format!("http://{host}:{port}"), "group_wait": 0});
        fixture.create::<AlertRoute>(&format!("r{index}"), &spec);
    }
    let url = format!("smtp+plain://localhost:{port}");
    let mail =
        json!({"receiver": "email", "url": url, "to": ["a@b"], "from": "c@d", "group_wait": 0});
    fixture.create::<AlertRoute>("mail", &mail);
    let _leader = fixture.lead();
    let errors = || fixture.list::<AlertRoute>().into_iter().map(|it| it.status.delivery.error);
    until(|| errors().all(|error| error.is_some())).await;
    for error in errors().flatten() {
        assert!(error.contains("may not reach"), "{error}");
    }
    assert_eq!(hook.connections(), 0);
    assert_eq!(fixture.metrics.asked()[0], Projects::Only(vec!["default".to_owned()]));
}

#[tokio::test]
async fn a_redirect_is_not_followed() {
    let (fixture, inner) = (with_rule(&["a"]), Receiver::http(vec![]).await);
    let outer = Receiver::http(vec![Reply::Redirect(inner.url.clone()); 20]).await;
    fixture.create::<AlertRoute>("ops", &route(&outer.url));
    let _leader = fixture.lead();
    let delivery = || fixture.route("ops").delivery;
    until(|| delivery().error.is_some() || delivery().sent.is_some()).await;
    assert!(delivery().error.unwrap().contains("redirects are not followed"));
    assert_eq!(inner.connections(), 0);
}

#[tokio::test]
async fn mail_and_alertmanager_receive_the_alert() {
    let fixture = with_rule(&["a\r\nBcc: eve@example.org"]);
    let (mut server, mut manager) = (Receiver::smtp().await, Receiver::http(vec![]).await);
    let mail = json!({
        "scope": "cluster", "receiver": "email", "url": server.url, "group_wait": 0,
        "to": ["ops@example.org"], "from": "nova@example.org", "group_by": ["vm"],
    });
    fixture.create::<AlertRoute>("mail", &mail);
    let mut spec = route(&manager.url);
    (spec["receiver"], spec["password"]) = (json!("alertmanager"), json!("t"));
    fixture.create::<AlertRoute>("manager", &spec);
    let _leader = fixture.lead();
    let dialogue = server.text().await;
    assert!(dialogue.starts_with("EHLO ") && !dialogue.starts_with("EHLO ["), "{dialogue}");
    assert!(dialogue.contains("RCPT TO:<ops@example.org>"), "{dialogue}");
    assert!(
        dialogue.contains("Subject: [FIRING:1] a") && !dialogue.contains("\nBcc"),
        "{dialogue}"
    );
    let request = manager.text().await;
    assert!(
        request.starts_with("POST /api/v2/alerts ") && request.contains("Bearer t"),
        "{request}"
    );
    assert!(request.contains(r#""alertname":"busy""#) && request.contains("endsAt"), "{request}");
}

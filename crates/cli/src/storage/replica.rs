//! The copies of replicated volumes: `novacron volume move-replica`, `promote` and `verify`.

use clap::Args;
use novacron_model::storage::replication::{Replica, ReplicaRequest, ReplicaState};
use novacron_model::{Bytes, Object, Volume};
use serde_json::{Value, json};

use super::volume::NOUN;
use crate::client::{ApiRequest, now};
use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::prompt;
use crate::session::Session;
use crate::table::{duration, lines, seconds, text};

#[derive(Debug, Clone, Args)]
pub struct MoveArgs {
    /// Name of the volume; the copies of its VM's other volumes move too
    #[arg(value_name = "VOLUME")]
    name: String,
    /// Node that gets the copy
    #[arg(long, value_name = "NODE")]
    to: String,
}

#[derive(Debug, Clone, Args)]
pub struct PromoteArgs {
    /// Name of the volume; the stale copies of its VM's other volumes are promoted too
    #[arg(value_name = "VOLUME")]
    name: String,
    /// Node that has the stale copy
    #[arg(long)]
    node: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Clone, Args)]
pub struct VerifyArgs {
    /// Name of the volume
    #[arg(value_name = "VOLUME")]
    name: String,
}

async fn post(session: &Session, name: &str, verb: &str, body: &Value) -> Result<Value> {
    let path = NOUN.path(&session.project, name);
    Ok(session.client.call(ApiRequest::post(format!("{path}/{verb}"), body)).await?.value)
}

pub(super) async fn move_replica(
    session: &Session,
    MoveArgs { name, to }: &MoveArgs,
) -> Result<()> {
    let body = Partial::<ReplicaRequest>::new().with(field!(node), to);
    let volume = post(session, name, "move-replica", body.as_json()).await?;
    let message = format!(
        "node \"{to}\" is getting a copy of {}; until that is filled, only one copy is current",
        NOUN.display_name(name)
    );
    session.report(&message, &volume)
}

pub(super) async fn promote(session: &Session, args: &PromoteArgs) -> Result<()> {
    let PromoteArgs { name, node, yes } = args;
    let replicas = session.get(&NOUN, name).await?.status.replicas;
    let replica = replicas.iter().find(|replica| replica.node.as_str() == node);

    let loss = match replica.and_then(|replica| replica.outdated_at) {
        Some(since) => {
            let age = duration(now().since(since));
            format!("is {age} old. The writes since {} will be lost", seconds(since))
        }
        None => "may be older than the other one, whose newer writes would be lost".to_owned(),
    };
    prompt::confirm(&format!("The copy on node \"{node}\" {loss}. Use it?"), *yes)?;

    let body = Partial::<ReplicaRequest>::new().with(field!(node), node);
    let volume = post(session, name, "promote", body.as_json()).await?;
    let message = format!("the copy of {} on node \"{node}\" is current", NOUN.display_name(name));
    session.report(&message, &volume)
}

pub(super) async fn verify(session: &Session, VerifyArgs { name }: &VerifyArgs) -> Result<()> {
    let volume = post(session, name, "verify", &json!({})).await?;
    let message = format!(
        "the copies of {} are being compared; `novacron volume show {name}` will show the result",
        NOUN.display_name(name)
    );
    session.report(&message, &volume)
}

/// One line for each copy, such as `b: syncing, 35%`.
pub(super) fn describe_copies(volume: &Object<Volume>) -> String {
    lines(volume.status.replicas.iter().map(describe_copy))
}

fn describe_copy(replica: &Replica) -> String {
    let mut parts = vec![match (replica.state, replica.outdated_at) {
        (ReplicaState::Stale, Some(since)) => format!("stale since {}", seconds(since)),
        (state, _) => text(&state),
    }];
    parts.extend(replica.resync_percent.map(|percent| format!("{percent}%")));
    parts.extend(replica.is_primary.then(|| "primary".to_owned()));
    parts.extend(replica.error.clone());
    format!("{}: {}", replica.node, parts.join(", "))
}

pub(super) fn describe_verification(volume: &Object<Volume>) -> String {
    let Some(verification) = volume.status.verification else { return String::new() };
    let time = seconds(verification.finished_at);
    match verification.mismatched_bytes {
        Bytes(0) => format!("{time}, no differences"),
        size => format!("{time}, {size} differed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode::fixture;

    #[test]
    fn each_copy_shows_its_state_and_progress() {
        let volume = fixture(json!({"spec": {}, "status": {"replicas": [
            {"node": "a", "state": "current", "is_primary": true},
            {"node": "b", "state": "syncing", "is_primary": false, "resync_percent": 35},
            {"node": "c", "state": "stale", "is_primary": false,
             "outdated_at": "2026-01-01T10:00:00Z"}]}}));
        assert_eq!(
            describe_copies(&volume),
            "a: current, primary\nb: syncing, 35%\nc: stale since 2026-01-01T10:00:00Z"
        );
    }
}

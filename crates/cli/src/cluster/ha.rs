//! `novacron cluster ha …`: shows, suspends and resumes high availability.

use std::time::Duration;

use clap::Subcommand;
use novacron_model::cluster::ha::{HaStatus, SuspendHaRequest};
use novacron_model::{Code, Error, Seconds};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::client::ApiRequest;
use crate::decode::decode;
use crate::failure::Result;
use crate::session::Session;

const PATH: &str = "/v1/cluster/ha";
/// How long `suspend` waits for the nodes, which need one renewal and one commit.
const EXTENSION_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Subcommand)]
pub enum HaCommand {
    /// Show the HA timeout and any suspension
    Status,
    /// Keep HA guests running, and fail nothing over, during planned network work
    Suspend {
        /// How long, such as 30m; at most one day
        #[arg(long = "for", value_name = "DURATION")]
        duration: Seconds,
    },
    /// End the suspension
    Resume,
}

pub async fn run(session: &Session, command: HaCommand) -> Result<()> {
    let response = match command {
        HaCommand::Status => session.client.get(PATH).await?,
        HaCommand::Suspend { duration } => suspend(session, duration).await?,
        HaCommand::Resume => {
            let request = ApiRequest::post_empty("/v1/cluster/ha/resume");
            session.client.call(request).await?.value
        }
    };
    session.report(&describe(&decode(&response)?), &response)
}

/// Returns once every node with HA guests has extended its lease.
async fn suspend(session: &Session, duration: Seconds) -> Result<Value> {
    let body = SuspendHaRequest { duration_seconds: duration };
    session.client.call(ApiRequest::post("/v1/cluster/ha/suspend", &body)).await?;

    let deadline = Instant::now() + EXTENSION_TIMEOUT;
    loop {
        sleep(POLL_INTERVAL).await;
        let response = session.client.get(PATH).await?;
        let unprotected = decode::<HaStatus>(&response)?.unprotected_nodes;
        if unprotected.is_empty() {
            return Ok(response);
        }

        if Instant::now() > deadline {
            let message = format!(
                "HA is suspended, but these nodes have not extended their leases: {}",
                unprotected.join(", ")
            );
            let hint = "check them with `novacron node list`, or run `novacron cluster ha resume`";
            return Err(Error::new(Code::Timeout, message).hint(hint).into());
        }
    }
}

fn describe(status: &HaStatus) -> String {
    let mut lines = Vec::new();
    if status.suspensions.is_empty() {
        let timeout = status.timeout_seconds.0;
        lines
            .push(format!("HA is active: VMs fail over once their node is silent for {timeout} s"));
    }
    for suspension in &status.suspensions {
        let until = suspension.expires_at;
        let by = &suspension.requested_by;
        lines.push(format!("HA is suspended until {until}, by {by}"));
    }

    if !status.extended_nodes.is_empty() {
        lines.push(format!("nodes with extended leases: {}", status.extended_nodes.join(", ")));
    }
    if !status.unprotected_nodes.is_empty() {
        lines.push(format!("nodes not protected yet: {}", status.unprotected_nodes.join(", ")));
    }
    lines.join("\n")
}

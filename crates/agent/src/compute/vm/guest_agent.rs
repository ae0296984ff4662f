//! Polls the guest agent in the background, so that a hung guest agent does not block the actor.

use std::sync::Arc;
use std::time::Duration;

use novacron_driver::Handle;
use novacron_model::compute::vm::GuestAgent;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout};

use crate::node::Node;

const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
const FIRST_DELAY: Duration = Duration::from_secs(2);

/// The polling schedule and the outstanding query.
#[derive(Default)]
pub(super) struct GuestAgentProbe {
    /// The process that is polled.
    handle: Option<Handle>,
    next: Option<Instant>,
    interval: Duration,
    pending_query: Option<oneshot::Receiver<Option<GuestAgent>>>,
}

impl GuestAgentProbe {
    /// Sets the process to poll: a new one is polled soon, and `None` stops polling. Returns
    /// whether the process changed.
    pub fn set_process(&mut self, handle: Option<&Handle>) -> bool {
        if self.handle.as_ref() == handle {
            return false;
        }
        *self = Self { handle: handle.cloned(), ..Self::default() };
        if self.handle.is_some() {
            self.interval = FIRST_DELAY;
            self.next = Some(Instant::now() + FIRST_DELAY);
        }
        true
    }

    /// Returns the guest agent's next response, polling when due. Never returns without a guest.
    pub async fn next_response(&mut self, node: &Arc<Node>) -> GuestAgent {
        loop {
            if let Some(pending_query) = &mut self.pending_query {
                let response = pending_query.await.ok().flatten();
                self.pending_query = None;
                let steady = node.config.timing.guest_agent;
                // A guest without an address is usually waiting for DHCP.
                let has_address =
                    response.as_ref().is_some_and(|agent| !agent.addresses.is_empty());
                self.interval = if has_address { steady } else { (self.interval * 2).min(steady) };
                self.next = Some(Instant::now() + self.interval);
                if let Some(response) = response {
                    return response;
                }
            }
            let (Some(handle), Some(next)) = (self.handle.clone(), self.next) else {
                return std::future::pending().await;
            };
            sleep_until(next).await;
            self.pending_query = Some(spawn_query(node, handle));
        }
    }
}

fn spawn_query(node: &Arc<Node>, handle: Handle) -> oneshot::Receiver<Option<GuestAgent>> {
    let (sender, pending_query) = oneshot::channel();
    let hypervisor = node.drivers.of_handle(&handle).clone();
    node.spawn(async move {
        let Some(agent) = hypervisor.guest_agent() else { return };
        let response = timeout(QUERY_TIMEOUT, agent.info(&handle)).await;
        // The actor may have moved on.
        let _ = sender.send(response.ok().and_then(novacron_model::Result::ok));
    });
    pending_query
}

//! Polls the guest agent in the background, so that a hung guest agent does not block the actor.

use std::sync::Arc;
use std::time::Duration;

use novacron_driver::Handle;
use novacron_model::compute::vm::GuestAgent;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout};

use crate::node::Node;

const ANSWER: Duration = Duration::from_secs(5);
const FIRST: Duration = Duration::from_secs(2);

/// The polling schedule and the outstanding query.
#[derive(Default)]
pub(super) struct GuestAgentProbe {
    /// The process that is polled.
    handle: Option<Handle>,
    next: Option<Instant>,
    pause: Duration,
    asked: Option<oneshot::Receiver<Option<GuestAgent>>>,
}

impl GuestAgentProbe {
    /// Sets the process to poll: a new one is polled soon, and `None` stops polling. Returns
    /// whether the process changed.
    pub fn follow(&mut self, handle: Option<&Handle>) -> bool {
        if self.handle.as_ref() == handle {
            return false;
        }
        *self = Self { handle: handle.cloned(), ..Self::default() };
        if self.handle.is_some() {
            self.pause = FIRST;
            self.next = Some(Instant::now() + FIRST);
        }
        true
    }

    /// Returns the guest agent's next response, polling when due. Never returns without a guest.
    pub async fn answer(&mut self, node: &Arc<Node>) -> GuestAgent {
        loop {
            if let Some(asked) = &mut self.asked {
                let answer = asked.await.ok().flatten();
                self.asked = None;
                let steady = node.config.timing.guest_agent;
                // A guest without an address is usually waiting for DHCP.
                let settled = answer.as_ref().is_some_and(|agent| !agent.addresses.is_empty());
                self.pause = if settled { steady } else { (self.pause * 2).min(steady) };
                self.next = Some(Instant::now() + self.pause);
                if let Some(answer) = answer {
                    return answer;
                }
            }
            let (Some(handle), Some(next)) = (self.handle.clone(), self.next) else {
                return std::future::pending().await;
            };
            sleep_until(next).await;
            self.asked = Some(ask(node, handle));
        }
    }
}

fn ask(node: &Arc<Node>, handle: Handle) -> oneshot::Receiver<Option<GuestAgent>> {
    let (tell, asked) = oneshot::channel();
    let hypervisor = node.config.hypervisor.clone();
    node.spawn(async move {
        let Some(agent) = hypervisor.guest_agent() else { return };
        let answer = timeout(ANSWER, agent.info(&handle)).await;
        // The actor may have moved on.
        let _ = tell.send(answer.ok().and_then(novacron_model::Result::ok));
    });
    asked
}

//! Reads and changes a machine's power state through its BMC, with Redfish or IPMI.

mod ipmi;
mod redfish;

use std::time::Duration;

use novacron_model::cluster::bmc::BmcSpec;
use novacron_model::cluster::bmc::address::{BmcAddress, BmcProtocol};
use novacron_model::cluster::bmc::power::PowerState;
use novacron_model::{Error, Result};
use tokio::time::{Instant, sleep};

use crate::ipmi::Ipmi;
pub use crate::ipmi::tool_version as ipmitool_version;
use crate::redfish::Redfish;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest text from a BMC that is repeated in an error.
const DETAIL_CHARS_MAX: usize = 200;

/// A state that the machine can be told to reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PowerTarget {
    On,
    /// At once, without a shutdown.
    Off,
}

impl PowerTarget {
    fn state(self) -> PowerState {
        if self == Self::On { PowerState::On } else { PowerState::Off }
    }

    fn name(self) -> &'static str {
        if self == Self::On { "on" } else { "off" }
    }
}

/// A client for one machine. It keeps no session on the BMC.
pub struct BmcClient(Protocol);

enum Protocol {
    Redfish(Redfish),
    Ipmi(Ipmi),
}

impl BmcClient {
    pub fn new(spec: &BmcSpec, password: String) -> Result<Self> {
        let address = BmcAddress::parse(&spec.url)?;
        Ok(Self(match address.protocol {
            BmcProtocol::Redfish => Protocol::Redfish(Redfish::new(address, spec, password)?),
            BmcProtocol::Ipmi => Protocol::Ipmi(Ipmi::new(address, spec, password)),
        }))
    }

    pub async fn power_state(&self) -> Result<PowerState> {
        match &self.0 {
            Protocol::Redfish(redfish) => redfish.power_state().await,
            Protocol::Ipmi(ipmi) => ipmi.power_state().await,
        }
    }

    /// Requests a state, and waits for at most `limit` until the BMC reports it.
    ///
    /// A failed power-on is repeated for twice that time, because a BMC may refuse or ignore it for
    /// a minute after a power-off. A power-off is not: the caller's reasons may no longer hold.
    pub async fn set_power(&self, target: PowerTarget, limit: Duration) -> Result<()> {
        let retry_until = Instant::now() + 2 * limit;
        loop {
            let result = self.set_power_once(target, limit).await;
            if result.is_ok() || target == PowerTarget::Off || Instant::now() >= retry_until {
                return result;
            }
        }
    }

    /// Only the reported state counts: a BMC may accept a request and ignore it, or act on one and
    /// fail to answer.
    async fn set_power_once(&self, target: PowerTarget, limit: Duration) -> Result<()> {
        let sent = match &self.0 {
            Protocol::Redfish(redfish) => redfish.request(target).await,
            Protocol::Ipmi(ipmi) => ipmi.request(target).await,
        };

        // A request that failed may still have taken effect, so it gets a shorter wait.
        let deadline = Instant::now() + if sent.is_ok() { limit } else { limit / 6 };
        loop {
            let state = self.power_state().await;
            if state == Ok(target.state()) {
                return Ok(());
            }

            if Instant::now() >= deadline {
                // The request's error explains more than that of the last poll.
                sent?;
                state?;
                return Err(Error::unavailable(format!(
                    "the BMC accepted the request, but the machine is not {} after {} s",
                    target.name(),
                    limit.as_secs()
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Makes a BMC's text fit into one line of an error.
fn one_line(text: &str) -> String {
    let visible = |letter: char| if letter.is_control() { ' ' } else { letter };
    text.trim().chars().take(DETAIL_CHARS_MAX).map(visible).collect()
}

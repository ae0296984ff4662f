//! The `[network]` settings, and the network driver of this host.

use novacron_network::linux::{GuestUser, LinuxNetworks};
use novacron_network::namespace::find_program;
use novacron_network::privileges::missing_privilege;
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::data_dir::DataDir;

#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Settings {
    /// Guests of organizations may reach the node's loopback addresses through `user` networks.
    pub allow_loopback: bool,
}

/// Creates the driver, and adds a remark if it cannot keep guests from loopback addresses.
pub fn driver(
    config: &Config,
    data: &DataDir,
    guest_user: Option<GuestUser>,
    remarks: &mut Vec<String>,
) -> LinuxNetworks {
    let can_filter = missing_privilege().is_none() && find_program("nft").is_some();
    let confined_user = guest_user.filter(|_| can_filter && !config.network.allow_loopback);
    if confined_user.is_none() && !config.network.allow_loopback {
        remarks.push(
            "guests on user networks can reach this node's loopback addresses: blocking that needs \
             root, nft and a dedicated user for each guest"
                .to_owned(),
        );
    }
    LinuxNetworks::new(data.path(), confined_user)
}

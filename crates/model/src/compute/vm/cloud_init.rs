//! First-boot configuration of a guest (cloud-init, NoCloud).

pub mod ssh_key;
pub mod user_data;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::secret::Secret;

/// Contents of the `cidata` disk. `user_data` takes precedence where it conflicts with other
/// fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CloudInit {
    /// The guest's host name. Defaults to the VM's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// Lines of `authorized_keys` for the image's default user. In a request, an entry may also be
    /// a whole public key file, which is converted to such lines.
    #[serde(default)]
    #[schema(max_items = 64)]
    pub ssh_keys: Vec<String>,
    /// Password of the image's default user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// `#cloud-config`, a script, or any other form of cloud-init's user data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_data: Option<String>,
    /// Additional lines of `meta-data` (YAML).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta_data: Option<String>,
    /// `network-config` version 1 or 2 (YAML).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_config: Option<String>,
    /// Sets up qemu-guest-agent at the first boot. Defaults to `install` for catalogue images.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guest_agent: Option<GuestAgentSetup>,
}

impl CloudInit {
    /// Whether the guest installs qemu-guest-agent if it has none.
    pub fn installs_guest_agent(&self) -> bool {
        self.guest_agent.is_some_and(|setup| setup != GuestAgentSetup::Skip)
    }

    /// Whether anything here can let a user log in to a cloud image, whose passwords are locked.
    pub fn may_allow_login(&self) -> bool {
        !self.ssh_keys.is_empty()
            || self.password.is_some()
            || self.user_data.is_some()
            || self.meta_data.is_some()
    }

    /// Whether the user's own `network-config`, of version 1 or 2, sets a static address.
    pub fn has_static_address(&self) -> bool {
        // A guest is not started with a document that does not parse.
        let text = self.network_config.as_deref();
        let document = text.and_then(|text| crate::yaml::parse_mapping(text).ok());
        document.is_some_and(|document| document.values().any(sets_address))
    }
}

fn sets_address(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(sets_address),
        Value::Object(fields) => fields.iter().any(|(name, value)| match name.as_str() {
            "nameservers" => false,
            "addresses" => value.as_array().is_some_and(|addresses| !addresses.is_empty()),
            "type" => matches!(value.as_str(), Some("static" | "static6")),
            _ => sets_address(value),
        }),
        _ => false,
    }
}

/// How the first boot sets up qemu-guest-agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GuestAgentSetup {
    /// Leave the guest as it is.
    Skip,
    /// Install and start the agent if it is missing.
    Install,
    /// Also lift the distribution's block on commands and file access, as on Fedora and the RHEL
    /// family.
    Unrestricted,
}

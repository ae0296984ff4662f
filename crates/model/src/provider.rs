//! Identity providers: others who say who somebody is, and in which groups.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::meta::{Kind, Scope};
use crate::name::Name;
use crate::project::ProjectName;
use crate::secret::Secret;
use crate::units::{Seconds, Time};

/// The group of everybody whom a provider knows.
pub const EVERYBODY: &str = "*";

/// The field at fault while a user has not agreed yet to the sign-in of a device,
pub const PENDING: &str = "provider.attempt";
/// and when the device is to ask less often.
pub const SLOW_DOWN: &str = "interval";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Provider;

impl Kind for Provider {
    const KIND: &'static str = "provider";
    const PLURAL: &'static str = "providers";
    const SCOPE: Scope = Scope::Cluster;
    type Spec = ProviderSpec;
    type Status = ProviderStatus;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderSpec {
    #[serde(default)]
    pub kind: ProviderKind,
    /// Exactly as the provider calls itself; `https`, unless it is on loopback. Never changes.
    #[schema(example = "https://sso.example.org/realms/staff")]
    pub issuer: String,
    /// As what NovaCron is registered there.
    pub client: ProviderClient,
    /// For the command line, where the provider wants another registration for devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device_client: Option<ProviderClient>,
    /// What is asked for beside `openid profile email`.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// The claim that holds a group or a list of them; dots lead into objects. Absent: `groups`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups_claim: Option<String>,
    /// Whoever gets none of these is not let in.
    #[serde(default)]
    pub roles: Vec<GroupRole>,
    /// Which its users belong to. The sign-in page does not list such a provider, as that would tell of a
    /// tenant: its users go to `/signin/NAME`. Never changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub organization: Option<Name>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProviderKind {
    /// OpenID Connect, by discovery.
    #[default]
    Oidc,
    /// OAuth 2 as GitHub speaks it. Groups are `ORGANIZATION` and `ORGANIZATION/TEAM`.
    Github,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderClient {
    pub id: String,
    /// Absent: a public client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
}

/// A role that those in a group have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupRole {
    /// As the provider writes it; `*`: everybody whom it knows.
    pub group: String,
    pub role: Name,
    /// Where the role counts. With neither this nor a project: on the whole system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub organization: Option<Name>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<ProjectName>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderStatus {
    /// How many have come in by it. Derived when read.
    #[serde(default)]
    pub users: u64,
    /// What is to be registered with the provider. Derived when read, from `[api] public_url`.
    #[serde(default)]
    pub redirect_uri: String,
}

/// Who a user is to a provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Identity {
    pub provider: Name,
    /// What it knows the user by, whatever name and address become.
    pub subject: String,
    /// Those that had a role at the last sign-in.
    pub groups: Vec<String>,
}

/// What the sign-in page offers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInProviders {
    pub providers: Vec<String>,
}

/// Body of `POST /v1/session/attempts`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BeginSignIn {
    pub provider: Name,
    /// For a client that is no browser (RFC 8628).
    #[serde(default)]
    pub device: bool,
}

/// A sign-in that goes on at the provider.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInAttempt {
    /// Where the user goes.
    pub url: String,
    /// To be kept by who has begun, and shown to nobody but `POST /v1/session`.
    pub attempt: String,
    pub expires: Time,
    /// Of a device: what the user types or compares there,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_code: Option<String>,
    /// and the pause between questions whether that has happened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<Seconds>,
}

/// The end of an attempt. Browsers add the parameters that they were sent back with.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderAnswer {
    /// For browsers: the last part of the path that they were sent back to.
    pub name: Name,
    pub attempt: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iss: Option<String>,
}

/// Whether secrets may be sent to a URL: it has TLS, or does not leave the machine.
pub fn is_confidential(url: &str) -> bool {
    let Some((scheme, rest)) = url.split_once("://") else { return false };
    let authority = rest.split('/').next().unwrap_or_default();
    let is_port = |port: &str| port.parse::<u16>().is_ok();
    let host = authority.rsplit_once(':').filter(|(_, port)| is_port(port));
    match (scheme, host.map_or(authority, |(host, _)| host)) {
        ("https", host) => !host.is_empty() && !host.contains('@'),
        ("http", "localhost" | "127.0.0.1" | "[::1]") => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_for_loopback_alone() {
        for good in ["https://sso.example.org/a", "http://127.0.0.1:80/a", "http://[::1]"] {
            assert!(is_confidential(good), "{good}");
        }
        for bad in [
            "example.org",
            "https://",
            "http://localhost.example.org",
            "http://localhost:1@example.org",
        ] {
            assert!(!is_confidential(bad), "{bad}");
        }
    }
}

//! Identity providers for single sign-on (SSO), which authenticate users and report their groups.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::identity::ldap::LdapSpec;
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, FieldRule, KindId, OnDelete, ProjectDeletion, Rbac,
    Redaction, Reference, Visibility, WriteCheck,
};
use crate::meta::{Kind, Scope};
use crate::name::Name;
use crate::secret::Secret;
use crate::tenancy::project::ProjectName;
use crate::units::{Seconds, Time};

/// The group that matches all users of a provider.
pub const ALL_USERS: &str = "*";

/// The error field while the user has not yet approved a device sign-in.
pub const PENDING: &str = "provider.attempt";
/// The error field when a device must poll less often.
pub const SLOW_DOWN: &str = "interval";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Provider;

/// For an attempt to change an immutable field.
const CHANGE_HINT: &str = "a different issuer has different users; create a new provider for it";

impl Kind for Provider {
    const KIND: &'static str = "provider";
    const PLURAL: &'static str = "providers";
    const SCOPE: Scope = Scope::Cluster;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Provider,
        display_name: "provider",
        allows: Allows::ALL,
        verbs: &[],
        rbac: Rbac {
            system_only: &["read", "create", "update", "delete"],
            ..Rbac::of(Area::Tenancy)
        },
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        // A provider can assert any identity.
        write_check: WriteCheck::SystemAdmin,
        project_deletion: ProjectDeletion::NotInProject,
        fields: &[
            FieldRule::immutable("kind").hint(CHANGE_HINT),
            FieldRule::immutable("issuer").hint(CHANGE_HINT),
            FieldRule::immutable("organization"),
        ],
        references: &[
            Reference::new("organization", KindId::Organization, OnDelete::ByAdmission),
            Reference::new("roles.role", KindId::Role, OnDelete::ByAdmission),
            Reference::new("roles.organization", KindId::Organization, OnDelete::ByAdmission),
            Reference::new("roles.project", KindId::Project, OnDelete::ByAdmission),
        ],
        agent: AgentWork::None,
    };
    type Spec = ProviderSpec;
    type Status = ProviderStatus;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderSpec {
    /// The provider's protocol. Defaults to `oidc`, and cannot be changed.
    #[serde(default)]
    pub kind: ProviderKind,
    /// The provider's exact issuer URL; must be `https` except on loopback. Empty for LDAP.
    /// Immutable.
    #[serde(default)]
    #[schema(example = "https://sso.example.org/realms/staff")]
    pub issuer: String,
    /// NovaCron's client registration at the provider. Its ID is empty for LDAP.
    #[serde(default)]
    pub client: ProviderClient,
    /// The directory's settings, for the kind `ldap`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ldap: Option<LdapSpec>,
    /// The client for CLI sign-in, if the provider requires a separate registration for the device
    /// flow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device_client: Option<ProviderClient>,
    /// Scopes to request in addition to `openid profile email`.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// The claim that holds a group or a list of groups; dots select nested fields. Defaults to
    /// `groups`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups_claim: Option<String>,
    /// Group-to-role mappings. Users who match none cannot sign in.
    #[serde(default)]
    pub roles: Vec<GroupRole>,
    /// The organization that the provider's users belong to. To avoid revealing the tenant, the
    /// sign-in page does not list such a provider; its users go to `/signin/NAME`. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub organization: Option<Name>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProviderKind {
    /// OpenID Connect, by discovery.
    #[default]
    Oidc,
    /// GitHub's OAuth 2. Groups are `ORGANIZATION` and `ORGANIZATION/TEAM`.
    Github,
    /// LDAP or Active Directory. Users sign in with their name and password.
    Ldap,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderClient {
    /// The OAuth client ID.
    pub id: String,
    /// The OAuth client secret; absent for a public client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
}

/// Maps a provider group to a role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupRole {
    /// The group name at the provider, or the DN of an LDAP group; `*` matches all its users.
    pub group: String,
    /// The name of the role that the group's users get.
    pub role: Name,
    /// The organization in which the role applies. Without this or a project, it applies
    /// system-wide.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub organization: Option<Name>,
    /// The project in which the role applies. Without this or an organization, it applies
    /// system-wide.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<ProjectName>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderStatus {
    /// Number of users who have signed in through this provider. Derived when read.
    #[serde(default)]
    pub users: u64,
    /// The redirect URI to register at the provider. Derived from `[api] public_url` when read.
    #[serde(default)]
    pub redirect_uri: String,
    /// Why the accounts of an LDAP provider's users could not be checked. Writer: the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_error: Option<String>,
}

/// A user's identity at a provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Identity {
    /// The name of the identity provider.
    pub provider: Name,
    /// The provider's stable user id, which survives changes of name and email address.
    pub subject: String,
    /// The user's groups that mapped to a role at the last sign-in.
    pub groups: Vec<String>,
    /// Why the directory no longer admits the user. Their tokens are rejected meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_reason: Option<String>,
}

/// Body of `POST /v1/providers/{name}/test`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderTestRequest {
    /// A user to look up in an LDAP directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// That user's password, to check it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
}

/// The result of testing a provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderTest {
    /// Whether every step passed.
    pub passed: bool,
    /// The steps that were taken, in order.
    pub steps: Vec<ProviderTestStep>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderTestStep {
    /// What was tried, such as `connect`, `tls`, `bind`, `user`, `password`, `groups` or `roles`.
    pub name: String,
    /// Whether it succeeded.
    pub passed: bool,
    /// What was found, or what went wrong.
    pub message: String,
}

impl ProviderTestStep {
    /// A step that passed with a description, or failed with an error.
    pub fn new(name: &str, result: crate::Result<String>) -> Self {
        let passed = result.is_ok();
        let message = result.unwrap_or_else(|error| error.with_hint());
        Self { name: name.to_owned(), passed, message }
    }
}

/// The providers listed on the sign-in page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInProviders {
    /// The names of the identity providers.
    pub providers: Vec<String>,
}

/// Body of `POST /v1/session/attempts`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BeginSignIn {
    /// The name of the identity provider to sign in with.
    pub provider: Name,
    /// Use the device flow (RFC 8628), for clients other than browsers.
    #[serde(default)]
    pub device: bool,
}

/// A sign-in in progress at a provider.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInAttempt {
    /// The URL for the user to open.
    pub url: String,
    /// A secret that the client keeps and sends only to `POST /v1/session`.
    pub attempt: String,
    /// When the attempt expires.
    pub expires: Time,
    /// Device flow: the code that the user enters or confirms at the provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_code: Option<String>,
    /// Device flow: the polling interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<Seconds>,
}

/// Completes a sign-in attempt. Browsers add the parameters of the provider's redirect.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ProviderAnswer)]
pub struct ProviderResponse {
    /// The provider's name; for browsers, the last segment of the redirect path.
    pub name: Name,
    /// The `attempt` secret that `POST /v1/session/attempts` returned.
    pub attempt: String,
    /// The authorization code in the provider's redirect; absent in the device flow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The `state` parameter of the provider's redirect; absent in the device flow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// The `iss` parameter of the provider's redirect (RFC 9207), if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iss: Option<String>,
}

/// Whether secrets may be sent to a URL: it uses TLS or loopback.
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
    fn plain_http_is_allowed_only_on_loopback() {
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

//! Sites: the pairing of a project with one in another cluster, which shares no quorum with this one.
//!
//! One side creates a site without a token, and gets one. The other side creates a site with that
//! token. Each then pins the other's certificate, and deleting either object ends the trust.

pub mod replicated_vm;
pub mod replication;
pub mod report;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::backup::restore::NetworkMapping;
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, FieldRule, KindId, OnDelete, ProjectDeletion, Rbac,
    Redaction, Reference, Verb, VerbResponse, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, Object, Scope};
use crate::name::Name;
use crate::secret::Secret;
use crate::units::Time;

/// The hidden section with the site's [`SiteCredentials`]. Writer: admission, once.
pub const CREDENTIALS: &str = "credentials";
/// The hidden section with the site's [`AdmittedBoots`]. Writers: the gateways, and admission.
pub const ADMITTED: &str = "admitted";
/// The prefix of the sections with a [`SiteGateway`]: `gateways/NODE`.
pub const GATEWAYS: &str = "gateways";
/// The most addresses of a site.
pub const ADDRESSES_MAX: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Site;

impl Kind for Site {
    const KIND: &'static str = "site";
    const PLURAL: &'static str = "sites";
    const SCOPE: Scope = Scope::Project;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Site,
        display_name: "site",
        allows: Allows::ALL,
        verbs: &[Verb::new(
            "allow-starts",
            "Lets replicated VMs start after a cold start, without the other site's answer.",
            None,
            VerbResponse::Object,
        )],
        // A site opens a port on the hosts, and lets another cluster create and stop VMs.
        rbac: Rbac {
            system_only: &["create", "update", "delete"],
            admin_only: &["create", "update", "delete"],
            ..Rbac::of(Area::Workloads)
        },
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::Blocks,
        fields: &[FieldRule::immutable("token").hint("delete the site, and pair it again")],
        references: &[
            Reference::new("pool", KindId::Pool, OnDelete::Restrict),
            Reference::new("networks.to", KindId::Network, OnDelete::Restrict),
        ],
        agent: AgentWork::None,
    };
    type Spec = SiteSpec;
    type Status = SiteStatus;

    fn summarize(_meta: &Meta, _spec: &SiteSpec, status: &mut SiteStatus) {
        let gateway_error = || status.gateways.iter().find_map(|gateway| gateway.error.clone());
        (status.state, status.reason) = match &status.link {
            _ if status.peer_fingerprint().is_none() => (SiteState::Invited, gateway_error()),
            None => (SiteState::Connecting, gateway_error()),
            Some(SiteLink { error: None, .. }) => (SiteState::Connected, gateway_error()),
            Some(SiteLink { error, .. }) => (SiteState::Disconnected, error.clone()),
        };
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SiteSpec {
    /// The token that the other cluster has created. Without one, the response to the creation has a
    /// token for the other cluster, which can be used once and for 24 hours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
    /// The other site's gateways as `HOST:PORT`. Defaults to the addresses that it advertises.
    #[serde(default)]
    #[schema(max_items = 16)]
    pub addresses: Vec<String>,
    /// The pool of the standby VMs that the other site sends. Defaults to `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// Maps the networks of the other site to networks here. Others keep their names.
    #[serde(default)]
    #[schema(max_items = 64)]
    pub networks: Vec<NetworkMapping>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SiteStatus {
    /// The overall state, derived from the other fields.
    #[serde(default)]
    pub state: SiteState,
    /// Why the other site cannot be reached, or why a gateway does not listen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Whom the site trusts. Writers: admission, and the gateways.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pairing: Option<SitePairing>,
    /// Whether the other site answers. Writer: the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<SiteLink>,
    /// The nodes that accept the other site's connections. Writer: each of them.
    #[serde(default)]
    pub gateways: Vec<SiteGateway>,
}

impl Object<Site> {
    /// The addresses at which this site tries to reach the other one.
    pub fn peer_addresses(&self) -> &[String] {
        match &self.status.pairing {
            Some(pairing) if self.spec.addresses.is_empty() => &pairing.peer_addresses,
            _ => &self.spec.addresses,
        }
    }
}

impl SiteStatus {
    pub fn peer_fingerprint(&self) -> Option<&str> {
        self.pairing.as_ref()?.peer_fingerprint.as_deref()
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SiteState {
    /// The site's token has not been used yet.
    #[default]
    Invited,
    Connecting,
    Connected,
    Disconnected,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SitePairing {
    /// The SHA-256 of the certificate that this side presents, in hexadecimal.
    pub fingerprint: String,
    /// That of the other site's certificate; absent until the token is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_fingerprint: Option<String>,
    /// The addresses that the other site advertises.
    #[serde(default)]
    pub peer_addresses: Vec<String>,
    /// When the site is deleted, unless its token is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SiteLink {
    /// When the other site began or ceased to answer.
    pub changed_at: Time,
    /// Why it does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SiteGateway {
    /// The node's name.
    pub node: Name,
    /// The address that it advertises; absent if it does not listen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Why it does not listen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The TLS identity of this side. It is independent of the cluster CA, and so of its rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteCredentials {
    /// A self-signed certificate, in PEM.
    pub certificate: String,
    /// Its key, in PEM.
    pub key: Secret,
    /// The SHA-256 of the secret in this site's token, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_hash: Option<String>,
}

/// The boot IDs of the hosts that may start replicated VMs.
///
/// While all hosts were off, the other site may have taken the VMs over. So a boot is admitted only
/// after the other site has answered, by a host that is admitted itself, or by an operator.
pub type AdmittedBoots = BTreeSet<String>;

/// A new site, with the token for the other cluster, which is shown only once.
#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NewSite {
    /// The site's metadata.
    pub meta: Meta,
    /// The site's settings.
    pub spec: SiteSpec,
    /// The token for the other cluster; absent if this site was created with one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

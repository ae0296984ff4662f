//! Users: people who sign in, and service accounts that use tokens. Their credentials are stored in
//! separate records that no API exposes.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::identity::provider::Identity;
use crate::identity::session::ResetPassword;
use crate::kind::{
    AgentWork, Allows, Area, Body, Descriptor, FieldRule, KindId, OnDelete, ProjectDeletion, Rbac,
    Redaction, Reference, TenantKind, Verb, VerbResponse, Visibility, WriteCheck,
};
use crate::meta::{Kind, Scope};
use crate::name::Name;
use crate::units::Time;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct User;

impl Kind for User {
    const KIND: &'static str = "user";
    const PLURAL: &'static str = "users";
    const SCOPE: Scope = Scope::Cluster;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::User,
        display_name: "user",
        allows: Allows::ALL,
        verbs: VERBS,
        rbac: Rbac::of(Area::Tenancy),
        visibility: Visibility::PerObject(TenantKind::User),
        redaction: Redaction::UserDetails,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::NotInProject,
        fields: &[FieldRule::immutable("kind"), FieldRule::immutable("organization")],
        references: &[Reference::new("organization", KindId::Organization, OnDelete::ByAdmission)],
        agent: AgentWork::None,
    };
    type Spec = UserSpec;
    type Status = UserStatus;
}

const VERBS: &[Verb] = &[
    Verb::new(
        "reset-password",
        "Removes the user's password, ends their sessions, and returns a link to set a new one.",
        Some(Body::optional::<ResetPassword>()),
        VerbResponse::Link,
    ),
    Verb::new("unlock", "Clears the user's sign-in lockout.", None, VerbResponse::Object),
];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserSpec {
    /// Whether the user is a person or a service account. Defaults to `person`, and cannot be
    /// changed.
    #[serde(default)]
    pub kind: UserKind,
    /// The user's full name, for display; empty by default.
    #[serde(default)]
    pub full_name: String,
    /// The user's email address; empty by default.
    #[serde(default)]
    pub email: String,
    /// The organization whose administrators manage this user. If absent, system administrators do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub organization: Option<Name>,
    /// The user cannot sign in, and their sessions and tokens are rejected.
    #[serde(default)]
    pub disabled: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum UserKind {
    #[default]
    Person,
    /// A service account: it has tokens and never signs in.
    Service,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserStatus {
    /// When the password was set. Writer: the user, by setting one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Time>,
    /// When two-factor authentication was enabled. Writer: the user, by enabling it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_factor: Option<Time>,
    /// The latest sign-in. Writer: signing in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sign_in: Option<LastSignIn>,
    /// The lockout after failed sign-ins. Writer: signing in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<SignInLock>,
    /// For a user who signs in through an identity provider and has no password. Writer: signing
    /// in, and the leader's check of directory users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LastSignIn {
    /// When the user last signed in.
    pub at: Time,
    /// The IP address that the user signed in from, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "ip")]
    pub address: Option<IpAddr>,
}

/// Account lockout after failed sign-ins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInLock {
    /// Number of consecutive failures.
    pub failures: u32,
    /// Sign-in is blocked until this time.
    pub until: Time,
}

/// A reference to one user; it does not match a later user of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserRef {
    /// The user name.
    pub name: Name,
    /// The user's UID. It is resolved from the name if the client omits it.
    #[serde(default)]
    pub uid: Uuid,
}

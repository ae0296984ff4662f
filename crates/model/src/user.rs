//! Users: people who sign in, and services that come with tokens. What is secret of them lies in records of
//! its own, which no API shows.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::meta::{Kind, Scope};
use crate::name::Name;
use crate::provider::Identity;
use crate::units::Time;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct User;

impl Kind for User {
    const KIND: &'static str = "user";
    const PLURAL: &'static str = "users";
    const SCOPE: Scope = Scope::Cluster;
    type Spec = UserSpec;
    type Status = UserStatus;
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserSpec {
    #[serde(default)]
    pub kind: UserKind,
    #[serde(default)]
    pub full_name: String,
    #[serde(default)]
    pub email: String,
    /// Whose administrators look after this user. Absent: those of the whole system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub organization: Option<Name>,
    /// Nobody comes in as this user: sessions and tokens are of no use meanwhile.
    #[serde(default)]
    pub disabled: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum UserKind {
    #[default]
    Person,
    /// A program: has tokens, and never signs in.
    Service,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserStatus {
    /// Since when there is a password. Writer: the user who chooses one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Time>,
    /// Since when signing in takes a second factor. Writer: the user who sets one up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_factor: Option<Time>,
    /// Writer: signing in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sign_in: Option<LastSignIn>,
    /// Writer: signing in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<SignInLock>,
    /// Of who comes in by an identity provider, and has no password. Writer: signing in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LastSignIn {
    pub at: Time,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub address: Option<IpAddr>,
}

/// What wrong passwords have led to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInLock {
    /// Wrong ones in a row.
    pub failures: u32,
    /// Nobody signs in as this user before.
    pub until: Time,
}

/// Points at one user, and at no later one of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserRef {
    pub name: Name,
    /// Found by the name where a client leaves it out.
    #[serde(default)]
    pub uid: Uuid,
}

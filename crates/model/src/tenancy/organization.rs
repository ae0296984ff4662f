//! Organizations: the tenants that own projects.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::meta::{Kind, Scope};

/// The built-in organization. Names of its projects have no organization prefix.
pub const DEFAULT: &str = "default";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Organization;

impl Kind for Organization {
    const KIND: &'static str = "organization";
    const PLURAL: &'static str = "organizations";
    const SCOPE: Scope = Scope::Cluster;
    type Spec = OrganizationSpec;
    type Status = OrganizationStatus;
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OrganizationSpec {
    #[serde(default)]
    pub description: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OrganizationStatus {}

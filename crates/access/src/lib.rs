//! Role-based access control: computes a user's permissions from roles and grants.
//!
//! A grant gives a role at a scope: the whole system, an organization or a project. It also applies
//! to everything inside that scope. This crate only decides; the API authenticates the caller and
//! reports refusals.

mod permissions;
mod prerequisites;
mod roles;
mod user_permissions;

pub use permissions::{Permission, Permissions, Reach};
pub use user_permissions::{AccessScope, UserPermissions, permissions_of};

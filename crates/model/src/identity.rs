//! Users, authentication and RBAC.

pub mod grant;
pub mod ldap;
pub mod password;
pub mod permission;
pub mod provider;
pub mod role;
pub mod session;
pub mod token;
pub mod user;

//! Users, authentication and RBAC.

pub mod grant;
pub mod provider;
pub mod role;
pub mod session;
pub mod token;
pub mod user;

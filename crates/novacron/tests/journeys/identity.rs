//! Authentication, TLS, secrets, tenants and the audit log.

pub mod history;
pub mod secrets;
pub mod sign_in;
pub mod tenants;
pub mod tls;

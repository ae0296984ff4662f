//! Operations on networks: the connectivity check, and the traffic of load balancers.

pub(crate) mod check;
pub(crate) mod traffic;

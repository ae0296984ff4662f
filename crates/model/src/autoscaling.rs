//! Templates, scaling groups and their policies.

pub mod group;
pub mod policy;
pub mod simulation;
pub mod template;

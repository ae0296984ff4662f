//! VMs: one actor owns one guest.
//!
//! Decisions are pure and separate ([`decide`](mod@decide) and its callees). [`actor`] observes,
//! decides, reports and acts, one step at a time.

pub(crate) mod actor;
mod alive;
mod arrival;
pub(crate) mod bridges;
mod carry;
mod change;
mod claim;
mod cpu;
pub mod decide;
mod down;
mod effect;
mod fit;
mod happened;
pub(crate) mod look;
pub(crate) mod luggage;
pub(crate) mod machine;
mod moving;
mod outcome;
mod policy;
mod probe;
mod snapshot;
mod tenancy;
pub mod view;

#[cfg(test)]
mod tests;

pub(crate) use decide::at_rest;
pub(crate) use look::handle as handle_of;

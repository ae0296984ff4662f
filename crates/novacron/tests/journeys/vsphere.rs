//! Remote hypervisors and the vSphere driver, against the govmomi simulator.

mod contract;
mod failures;
mod fixture;
mod import;
mod lifecycle;
mod plans;
mod three_drivers;

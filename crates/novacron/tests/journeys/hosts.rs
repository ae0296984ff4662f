//! Operating the hosts: uplinks, the data network, updates, the shutdown, health and support.

mod arrays;
mod bonds;
mod data_network;
pub mod fixture;
mod health;
mod shutdown;
mod support_bundle;
mod updates;
mod uplinks;
mod workers;

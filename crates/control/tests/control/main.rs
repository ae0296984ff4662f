//! Admission and planners on a store in memory, with nodes that do at once what they are told.

#![expect(clippy::unwrap_used, reason = "a world that cannot be built fails the test")]
#![expect(clippy::needless_raw_string_hashes, reason = "expect-test writes its strings so")]

mod admission;
mod agent;
mod balance;
mod catalogue;
mod cells;
mod clones;
mod deletion;
mod explained;
mod failover;
mod groups;
mod hardware;
mod health;
mod hotplug;
mod luggage;
mod maintenance;
mod members;
mod metering;
mod migrations;
mod networks;
mod placement;
mod properties;
mod providers;
mod quotas;
mod rounds;
mod schedules;
mod tasks;
mod tokens;
mod verbs;
mod voters;
mod workers;
mod world;

//! Admission and planners on an in-memory store, with fake agents that respond immediately.

#![expect(clippy::unwrap_used, reason = "a world that cannot be built fails the test")]
#![expect(clippy::needless_raw_string_hashes, reason = "expect-test generates these raw strings")]

mod admission;
mod agent;
mod alerts;
mod archives;
mod backup_fixture;
mod backup_policies;
mod backups;
mod balance;
mod catalogue;
mod clones;
mod deletion;
mod dr_plans;
mod drivers;
mod explain;
mod failover;
mod fixture;
mod groups;
mod hardware;
mod health;
mod host_devices;
mod hotplug;
mod hypervisors;
mod learned_models;
mod load_balancers;
mod maintenance;
mod managed_networks;
mod members;
mod metering;
mod migrations;
mod networks;
mod numa;
mod placement;
mod profiles;
mod properties;
mod providers;
mod quotas;
mod references;
mod rename;
mod scaling_groups;
mod scaling_policies;
mod schedules;
mod scheduling_rounds;
mod storage_migration;
mod tasks;
mod templates;
mod tiering;
mod tokens;
mod unreachable_nodes;
mod unused_volumes;
mod verbs;
mod voters;
mod workers;
mod xen;

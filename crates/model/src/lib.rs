//! The vocabulary of NovaCron: every resource's spec and status, names, units, validation and
//! the one error.
//!
//! Nothing here performs IO, reads a clock or draws random numbers. The wire form of a type is
//! also its stored form (but for [`Secret`]), so a change to any type is a change to stored data:
//! fields may be added with a default, never renamed or given a new meaning.

pub mod audit;
pub mod balance;
pub mod catalogue;
pub mod chain;
pub mod cluster;
pub mod cpu_set;
pub mod error;
pub mod event;
pub mod file_mode;
pub mod grant;
pub mod group;
pub mod history;
pub mod image;
pub mod join_string;
pub mod join_token;
pub mod key;
pub mod keyring;
pub mod lease;
pub mod member;
pub mod meta;
pub mod metrics;
pub mod name;
pub mod network;
pub mod node;
pub mod organization;
pub mod password;
pub mod permission;
pub mod placement;
pub mod pool;
pub mod project;
pub mod provider;
pub mod quota;
pub mod request;
pub mod role;
pub mod secret;
pub mod session;
pub mod snapshot;
pub mod strict;
pub mod task;
pub mod token;
pub mod units;
pub mod usage;
pub mod user;
pub mod vm;
pub mod volume;
pub mod yaml;

pub use audit::AuditEntry;
pub use cluster::ClusterView;
pub use cpu_set::CpuSet;
pub use error::{Code, Error, Result};
pub use event::{Event, Level};
pub use file_mode::FileMode;
pub use grant::Grant;
pub use group::Group;
pub use image::Image;
pub use join_string::JoinString;
pub use join_token::JoinToken;
pub use keyring::Keyring;
pub use member::Member;
pub use meta::{Kind, Meta, NameRule, Object, ObjectRef, Scope};
pub use name::Name;
pub use network::Network;
pub use node::Node;
pub use organization::Organization;
pub use pool::Pool;
pub use project::{Project, ProjectName};
pub use provider::Provider;
pub use quota::Quota;
pub use role::Role;
pub use secret::{DataKey, Secret};
pub use snapshot::Snapshot;
pub use task::Task;
pub use token::Token;
pub use units::{Bytes, MilliCpu, Seconds, Time};
pub use user::{User, UserRef};
pub use vm::Vm;
pub use volume::Volume;

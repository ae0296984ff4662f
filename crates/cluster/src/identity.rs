//! Generates UIDs and the default node name.

use novacron_model::{Name, Result};
use uuid::Uuid;

use crate::error::Context;

pub fn fresh_uid() -> Uuid {
    Uuid::now_v7()
}

/// Derives a node name from the host name: its first label in lower case, with other characters
/// replaced by `-`.
pub fn node_name() -> Result<Name> {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let label = host.split('.').next().unwrap_or_default().to_ascii_lowercase();
    let sanitize = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
    let label: String = label.chars().map(sanitize).take(63).collect();
    Name::new(label.trim_matches('-'))
        .with_context(|| format!("the host name \"{host}\" is not a valid node name; pass --name"))
}

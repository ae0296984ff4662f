//! What the node has learned for its egress rules, and may be unable to learn again for a while.
//!
//! It outlasts the daemon, because a restart during an outage must not lift a restriction.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::path::Path;

use novacron_base::file::AtomicFile;
use novacron_base::task::spawn_blocking;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LastKnown {
    /// The links of the default routes, by address family.
    pub ipv4_links: BTreeSet<String>,
    pub ipv6_links: BTreeSet<String>,
    /// The addresses of host names; none if a name has never been resolved.
    pub resolved: BTreeMap<String, Vec<IpAddr>>,
}

impl LastKnown {
    pub async fn load(path: &Path) -> io::Result<Self> {
        match tokio::fs::read(path).await {
            Ok(content) => Ok(serde_json::from_slice(&content)?),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    pub async fn store(&self, path: &Path) -> io::Result<()> {
        let content = serde_json::to_vec(self)?;
        let path = path.to_owned();
        spawn_blocking(move || AtomicFile::new(&path).write(content)).await?
    }
}

//! The flags and the details of SAN pools.

use clap::Args;
use novacron_model::storage::pool::{PoolKind, PoolSpec, SanSettings, SanTransport};
use novacron_model::{Object, Pool};

use crate::failure::{Failure, Result};
use crate::partial::{Partial, field};
use crate::prompt;
use crate::table::{lines, text};

const OTHER_KINDS: [&str; 3] = ["path", "lvm", "rbd"];

#[derive(Debug, Clone, Args)]
pub(super) struct SanFlags {
    /// Use an iSCSI LUN through these portals, each as IP or IP:PORT, and with /IQN if it has its own target
    #[arg(long, value_name = "PORTALS", value_delimiter = ',', group = "portals",
        requires = "target", conflicts_with_all = OTHER_KINDS)]
    iscsi: Vec<String>,
    /// Use an NVMe/TCP namespace through these portals
    #[arg(long, value_name = "PORTALS", value_delimiter = ',', group = "portals",
        requires = "target", conflicts_with_all = OTHER_KINDS)]
    nvme_tcp: Vec<String>,
    /// IQN of the iSCSI target, or NQN of the NVMe subsystem
    #[arg(long, value_name = "NAME", requires = "portals")]
    target: Option<String>,
    /// Number of the LUN, or ID of the namespace [default: 0 for iSCSI, 1 for NVMe]
    #[arg(long, value_name = "NUMBER", requires = "portals")]
    lun: Option<u32>,
    /// Use a LUN that every node has under this path, as with Fibre Channel
    #[arg(long, value_name = "PATH", conflicts_with = "portals", conflicts_with_all = OTHER_KINDS)]
    device: Option<String>,
}

impl SanFlags {
    /// Adds the LUN to the spec of a new pool, which has the [`SanCredentials`] already.
    pub fn apply(&self, spec: &mut Partial<PoolSpec>) -> Result<()> {
        let transport = match self {
            Self { device: Some(_), .. } => SanTransport::Device,
            _ if !self.iscsi.is_empty() => SanTransport::Iscsi,
            _ if !self.nvme_tcp.is_empty() => SanTransport::NvmeTcp,
            _ if spec.has(field!(san)) => {
                let message = "--chap-user and --wipe require --iscsi, --nvme-tcp or --device";
                return Err(Failure::usage(message));
            }
            _ => return Ok(()),
        };

        let portals: Vec<String> = [&self.iscsi[..], &self.nvme_tcp].concat();
        spec.set(field!(kind), PoolKind::San);
        spec.set(field!(san?.transport), transport);
        spec.set(field!(san?.portals), portals);
        spec.set_some(field!(san?.target), self.target.as_deref());
        spec.set_some(field!(san?.lun), self.lun);
        spec.set_some(field!(san?.device), self.device.as_deref());
        Ok(())
    }
}

#[derive(Debug, Clone, Args)]
pub(super) struct SanCredentials {
    /// CHAP user for the iSCSI target, whose password is then asked for; "" turns CHAP off
    #[arg(long, value_name = "USER")]
    chap_user: Option<String>,
    /// Read the CHAP password from stdin
    #[arg(long)]
    password_stdin: bool,
    /// Erase the LUN of a new SAN pool if it has a file system or another signature
    #[arg(long)]
    wipe: bool,
}

impl SanCredentials {
    /// The merge patch of `spec.san`.
    pub fn spec(&self) -> Result<Partial<SanSettings>> {
        let mut san = Partial::<SanSettings>::new();
        if self.chap_user.as_deref() == Some("") {
            san.clear(field!(chap_user));
            san.clear(field!(chap_password));
        } else if self.chap_user.is_some() || self.password_stdin {
            san.set_some(field!(chap_user), self.chap_user.as_deref());
            san.set(field!(chap_password), prompt::hidden("CHAP password: ", "password")?);
        }
        san.set_if_true(field!(wipe), self.wipe);
        Ok(san)
    }
}

/// The LUN as the spec names it.
pub(super) fn lun(pool: &Object<Pool>) -> String {
    let Some(san) = &pool.spec.san else { return String::new() };
    let Some(target) = &san.target else { return text(&san.device) };
    format!("{} of {target} at {}", san.lun_number(), san.portals.join(", "))
}

/// The state of each node's paths, one per line.
pub(super) fn paths(pool: &Object<Pool>) -> String {
    lines(pool.status.nodes.iter().flat_map(|report| {
        report.usage.paths.iter().map(|path| {
            let state =
                path.error.as_ref().map_or("up".to_owned(), |error| format!("down ({error})"));
            format!("{}: {} is {state}", report.node, path.name)
        })
    }))
}

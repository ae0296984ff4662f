//! `novacron proxy`: the data plane of one load balancer. The server starts it, and it outlives the
//! server. [`novacron_proxy`] implements it.

use std::path::PathBuf;
use std::process::ExitCode;

use novacron_proxy::acme::Directory;
use serde::{Deserialize, Serialize};

#[derive(clap::Args)]
pub struct Args {
    /// User id to run as, if started as root
    #[arg(long)]
    user: u32,
}

pub fn run(args: &Args) -> ExitCode {
    match novacron_proxy::host::process::run(args.user, crate::allocator::trim) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("novacron proxy: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The `[acme]` settings.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct AcmeSettings {
    /// Default: load balancers cannot order certificates.
    pub directory: Option<String>,
    /// Default: the system's certificate authorities.
    pub ca_file: Option<PathBuf>,
}

impl AcmeSettings {
    pub fn directory(&self) -> Option<Directory> {
        Some(Directory { url: self.directory.clone()?, ca_file: self.ca_file.clone() })
    }
}

//! The cloud-init options of `launch`, `create` and `set`.

use std::path::{Path, PathBuf};

use clap::Args;
use novacron_model::compute::vm::CloudInit;
use novacron_model::compute::vm::cloud_init::user_data;

use super::ssh_keys;
use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::{input, output, prompt};

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "First boot")]
pub struct CloudInitArgs {
    /// File with cloud-init user data, or - for stdin
    #[arg(long, value_name = "FILE", alias = "user-data")]
    pub cloud_init: Option<PathBuf>,
    /// File with additional cloud-init meta-data, or - for stdin
    #[arg(long, value_name = "FILE")]
    pub meta_data: Option<PathBuf>,
    /// File with cloud-init network-config, or - for stdin
    #[arg(long, value_name = "FILE")]
    pub network_config: Option<PathBuf>,
    /// Host name of the guest [default: the VM's name]
    #[arg(long)]
    pub hostname: Option<String>,
    /// File with SSH public keys to authorize, - for stdin, or a key itself; may be repeated
    #[arg(long = "ssh-key", value_name = "FILE")]
    pub ssh_keys: Vec<PathBuf>,
    /// Password of the default user; visible in this machine's process list while the command runs
    #[arg(long, conflicts_with = "password_stdin")]
    pub password: Option<String>,
    /// Read the password of the default user from stdin
    #[arg(long)]
    pub password_stdin: bool,
    /// Set up qemu-guest-agent; unrestricted also lifts the block on exec and file access of Fedora
    /// and the RHEL family [default: install for catalogue images, otherwise skip]
    #[arg(long, value_name = "MODE", value_parser = ["install", "unrestricted", "skip"])]
    pub guest_agent: Option<String>,
    /// Do not install qemu-guest-agent; the same as --guest-agent skip
    #[arg(long, conflicts_with = "guest_agent")]
    pub no_guest_agent: bool,
}

impl CloudInitArgs {
    /// The given fields of `spec.cloud_init`. `keys` are authorized in addition.
    pub fn settings(&self, mut keys: Vec<String>) -> Result<Partial<CloudInit>> {
        let mut settings = Partial::<CloudInit>::new();
        for path in &self.ssh_keys {
            keys.extend(ssh_keys::read(path)?);
        }
        keys.sort();
        keys.dedup();
        settings.set_nonempty(field!(ssh_keys), keys);

        let user_data = read(self.cloud_init.as_deref())?.map(|text| user_data::normalize(&text));
        if let Some(warning) = user_data.as_deref().and_then(user_data::warning) {
            output::note(format!("warning: {warning}"));
        }
        settings.set_some(field!(user_data), user_data);
        settings.set_some(field!(meta_data), read(self.meta_data.as_deref())?);
        settings.set_some(field!(network_config), read(self.network_config.as_deref())?);

        settings.set_some(field!(hostname), self.hostname.as_deref());
        let guest_agent = self.guest_agent.as_deref().or(self.no_guest_agent.then_some("skip"));
        settings.set_some(field!(guest_agent), guest_agent);
        settings.set_some(field!(password), self.password()?);
        Ok(settings)
    }

    fn password(&self) -> Result<Option<String>> {
        if self.password_stdin {
            input::claim_stdin()?;
            return prompt::secret_from_stdin("password").map(Some);
        }
        Ok(self.password.clone())
    }
}

fn read(path: Option<&Path>) -> Result<Option<String>> {
    let Some(path) = path else { return Ok(None) };
    let text = input::read_text(path)?;
    if text.trim().is_empty() {
        output::note(format!("warning: {} is empty", input::display_name(path)));
    }
    Ok(Some(text))
}

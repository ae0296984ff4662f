//! `novacron host-setup`: the changes to the host that the installers make and undo.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command as Program;

use anyhow::{Context, Result, bail};
use novacron_base::file::AtomicFile;
use novacron_cli::Globals;
use novacron_network::firewall::cluster_port;
use novacron_network::linux::LinuxNetworks;
use novacron_network::uplinks::HostUplinks;

use crate::config::Config;
use crate::data_dir;

/// Ubuntu's profile confines swtpm to libvirt's directories and sockets. It includes a local file
/// for such additions.
const APPARMOR_DIR: &str = "/etc/apparmor.d";
const SWTPM_PROFILE: &str = "usr.bin.swtpm";
const BLOCK_START: &str = "# BEGIN NovaCron";
const BLOCK_END: &str = "# END NovaCron";

#[derive(clap::Args)]
pub struct Args {
    /// Undo the changes, and remove the networks and firewall rules that the daemon has left
    #[arg(long)]
    undo: bool,
    /// Settings file (TOML)
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

pub fn run(args: &Args, globals: &Globals) -> Result<()> {
    let config = Config::read_installed(args.config.as_deref(), globals)?;
    let data = std::path::absolute(config.data_dir(globals))?;
    if !args.undo {
        return update_apparmor(Some(&data));
    }

    if data_dir::in_use(&data) {
        bail!("a daemon is using {}; stop it first", data.display());
    }

    // One failure must not leave the other changes in place.
    let results = [
        update_apparmor(None),
        LinuxNetworks::remove_all(&data).context("cannot remove the managed networks"),
        HostUplinks::remove_all(&data).context("cannot remove the uplinks"),
        cluster_port::close(&data).context("cannot close the cluster port"),
    ];
    results.into_iter().collect()
}

/// Lets swtpm use the data directory, or with `None` withdraws that. The rules are also written if
/// swtpm is not installed yet.
fn update_apparmor(data: Option<&Path>) -> Result<()> {
    let dir = Path::new(APPARMOR_DIR);
    let local = dir.join("local").join(SWTPM_PROFILE);
    let profile = dir.join(SWTPM_PROFILE);

    let before = match fs::read_to_string(&local) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.with_context(|| format!("cannot read {}", local.display()))?,
    };
    let after = with_rules(&before, data);
    if after == before || !dir.join("local").is_dir() {
        return Ok(());
    }

    // The profile does not load without the file.
    let written = if after.is_empty() && !profile.exists() {
        fs::remove_file(&local)
    } else {
        AtomicFile::new(&local).write(after)
    };
    written.with_context(|| format!("cannot write {}", local.display()))?;

    if is_swtpm_confined() && profile.exists() {
        let status =
            Program::new("apparmor_parser").args(["-r", "-T", "-W"]).arg(&profile).status();
        if !status.context("cannot run apparmor_parser")?.success() {
            bail!("apparmor_parser cannot reload {}", profile.display());
        }
    }
    Ok(())
}

fn is_swtpm_confined() -> bool {
    let loaded = fs::read_to_string("/sys/kernel/security/apparmor/profiles").unwrap_or_default();
    loaded.lines().any(|line| line.starts_with("swtpm ") || line.starts_with("/usr/bin/swtpm "))
}

/// Replaces NovaCron's block in the text of a local profile, and keeps the operator's lines.
fn with_rules(text: &str, data: Option<&Path>) -> String {
    let without_block = text.split_once(BLOCK_START).and_then(|(before, rest)| {
        let (_, after) = rest.split_once(BLOCK_END)?;
        Some([before, after.strip_prefix('\n').unwrap_or(after)].concat())
    });
    let mut kept = without_block.unwrap_or_else(|| text.to_owned());

    let Some(data) = data else { return kept };
    if !kept.is_empty() && !kept.ends_with('\n') {
        kept.push('\n');
    }

    // AppArmor matches the path without symbolic links.
    let data = data.canonicalize().unwrap_or_else(|_| data.to_owned());
    let mut pattern = String::new();
    for character in data.to_string_lossy().chars() {
        if "\\\"*?[]{}^".contains(character) {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    format!("{kept}{BLOCK_START}\n\"{pattern}/**\" rwk,\nunix type=stream,\n{BLOCK_END}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operators_rules_survive_an_installation_and_its_removal() {
        let own = "/srv/tpm/** rw,\n";
        let installed = with_rules(own, Some(Path::new("/srv/old")));
        let moved = with_rules(&installed, Some(Path::new("/srv/vms [new]")));
        assert_eq!(
            moved,
            "/srv/tpm/** rw,\n# BEGIN NovaCron\n\"/srv/vms \\[new\\]/**\" rwk,\nunix type=stream,\n\
             # END NovaCron\n"
        );
        assert_eq!(with_rules(&moved, None), own);
    }
}

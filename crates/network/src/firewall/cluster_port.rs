//! The opening for the cluster port, which `novacron cluster join` adds and a removal undoes.

use std::fs;
use std::path::{Path, PathBuf};

use novacron_model::Result;

use super::Firewall;
use crate::linux::io_failed;
use crate::namespace::{Namespace, find_program, networks_dir};

/// Opens a TCP port in each active firewall that has no rule for it, and returns those firewalls.
pub fn open(data_dir: &Path, port: u16) -> Result<Vec<Firewall>> {
    let mut closed = Firewall::active();
    closed.retain(|firewall| !firewall.names_port(port));

    for firewall in &closed {
        // The marker precedes the rule, so that `close` finds it even after a crash.
        let marker = marker(data_dir, *firewall);
        fs::create_dir_all(networks_dir(data_dir))
            .and_then(|()| fs::write(&marker, port.to_string()))
            .map_err(|error| io_failed(&marker, &error))?;
        change(*firewall, port, true)?;
    }
    Ok(closed)
}

/// Closes the ports that [`open`] has opened.
pub fn close(data_dir: &Path) -> Result<()> {
    for firewall in Firewall::ALL {
        let marker = marker(data_dir, firewall);
        let Ok(text) = fs::read_to_string(&marker) else { continue };
        text.parse().map_or(Ok(()), |port| change(firewall, port, false))?;
        fs::remove_file(&marker).map_err(|error| io_failed(&marker, &error))?;
    }
    Ok(())
}

fn marker(data_dir: &Path, firewall: Firewall) -> PathBuf {
    networks_dir(data_dir).join(format!("{}-cluster-port", firewall.name()))
}

fn change(firewall: Firewall, port: u16, is_open: bool) -> Result<()> {
    let rule = format!("{port}/tcp");
    let option = format!("--{}-port={rule}", if is_open { "add" } else { "remove" });
    // A firewall that has been uninstalled has no rules.
    let run = |program: &str, arguments: &[&str]| match find_program(program) {
        Some(_) => Namespace::HOST.run(program, arguments, "").map(drop),
        None => Ok(()),
    };

    match firewall {
        Firewall::Ufw if is_open => run("ufw", &["allow", &rule, "comment", "novacron cluster"]),
        Firewall::Ufw => run("ufw", &["delete", "allow", &rule]),
        Firewall::Firewalld if firewall.is_active() => {
            run("firewall-cmd", &["--permanent", &option])
                .and_then(|()| run("firewall-cmd", &[&option]))
        }
        Firewall::Firewalld => run("firewall-offline-cmd", &[&option]),
    }
}

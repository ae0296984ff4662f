//! Runs dnsmasq in a managed network's namespace, for DHCP, router advertisements and DNS.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use novacron_base::process::Signal;
use novacron_model::Result;
use novacron_model::network::dns;

use super::process::{has_argument, signal};
use super::resolvers::Resolvers;
use super::{io_failed, lines, update_file};
use crate::driver::{NetworkConfig, Overlay};
use crate::namespace::Namespace;

/// Every reservation that the running process has had.
const RESERVED: &str = "reserved";
/// Exists from before a host list changes until dnsmasq has been told to read it.
const RELOAD_PENDING: &str = "reload-pending";

/// A dnsmasq process, which is identified by the directory of its configuration.
#[derive(Clone, Copy)]
pub(super) struct Process<'a> {
    pub dir: &'a Path,
}

impl Process<'_> {
    pub fn config_file(self) -> PathBuf {
        self.dir.join("dnsmasq.conf")
    }

    pub fn pid_file(self) -> PathBuf {
        self.dir.join("dnsmasq.pid")
    }

    /// Its id, if it runs.
    pub fn pid(self) -> Option<u32> {
        let pid = fs::read_to_string(self.pid_file()).ok()?.trim().parse().ok()?;
        has_argument(pid, &self.config_file()).then_some(pid)
    }

    /// Replaces the configuration if it differs, and returns whether it did. The process is then
    /// stopped, and the caller must restart it.
    pub fn update_config(self, config: &[String]) -> Result<bool> {
        let path = self.config_file();
        if has_content(&path, config) {
            return Ok(false);
        }

        // Written first, so that a full disk leaves the process running.
        let staged = path.with_extension("staged");
        update_file(&staged, config)?;

        // After a crash, a process that still ran would seem to have the new configuration.
        self.stop();
        fs::rename(&staged, &path).map_err(|error| io_failed(&path, &error))?;
        Ok(true)
    }

    pub fn restart(self, namespace: &Namespace) -> Result<()> {
        self.stop();
        let config = format!("--conf-file={}", self.config_file().display());
        namespace.run("dnsmasq", &[&config], "").map(drop)
    }

    pub fn stop(self) {
        let Some(pid) = self.pid() else { return };
        signal(pid, &self.config_file(), Signal::KILL);

        // Its sockets stay open until its last thread has exited.
        let sockets = PathBuf::from(format!("/proc/{pid}/fd"));
        for _ in 0..1000 {
            if fs::read_dir(&sockets).into_iter().flatten().next().is_none() {
                return;
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

/// The files of one network.
pub(super) struct Files {
    pub dir: PathBuf,
    /// Readable by dnsmasq after it has dropped root.
    pub public_dir: PathBuf,
}

impl Files {
    pub fn process(&self) -> Process<'_> {
        Process { dir: &self.dir }
    }

    /// Starts dnsmasq, or makes it read its changed host lists.
    pub fn ensure(
        &self,
        namespace: &Namespace,
        network: &NetworkConfig,
        overlay: &Overlay,
        resolvers: &Resolvers,
    ) -> Result<()> {
        for dir in self.public_dir.parent().into_iter().chain([self.public_dir.as_path()]) {
            let created = fs::create_dir_all(dir);
            let opened =
                created.and_then(|()| fs::set_permissions(dir, Permissions::from_mode(0o755)));
            opened.map_err(|error| io_failed(dir, &error))?;
        }

        let names = network.ports.iter().flat_map(|port| {
            port.spec.addresses().into_iter().map(move |ip| format!("{ip} {}", port.spec.vm))
        });
        let names = names.chain(network.routed_ports.iter().flat_map(|port| {
            let name = format!("{}.{}", port.spec.vm, dns::domain(port.spec.network.as_str()));
            let mut addresses = port.spec.addresses();
            addresses.retain(|address| address.is_ipv4() || overlay.subnet6.is_some());
            addresses.into_iter().map(move |ip| format!("{ip} {name}"))
        }));

        // dnsmasq would read a name such as `101` or `ignore` here as a lease time or a keyword. It
        // finds a lease's host name in the hosts file.
        let leases = network.local_ports().filter_map(|port| {
            let tag = if port.is_secondary { ",set:secondary" } else { "" };
            Some(format!("{},{}{tag}", port.spec.mac, port.spec.ipv4?))
        });
        let names: Vec<String> = names.collect();
        let leases: Vec<String> = leases.collect();

        let config = self.config(network, overlay, resolvers);
        let needs_reload = self.write_host_lists(&names, &leases)?;
        let is_reconfigured = self.process().update_config(&config)?;

        let past = fs::read_to_string(self.dir.join(RESERVED)).unwrap_or_default();
        let mut reserved: BTreeSet<String> = past.lines().map(str::to_owned).collect();
        // SIGHUP reloads only the host lists. A new configuration needs a restart, and so does
        // dropping the old lease of a reassigned address.
        match self.process().pid() {
            Some(pid) if !is_reconfigured && !is_reassigned(&reserved, &leases) => {
                if needs_reload {
                    signal(pid, &self.process().config_file(), Signal::HUP);
                }
            }
            _ => {
                reserved.clear();
                self.process().restart(namespace)?;
            }
        }
        if needs_reload {
            self.clear_pending_reload()?;
        }

        reserved.extend(leases);
        update_file(&self.dir.join(RESERVED), &Vec::from_iter(reserved)).map(drop)
    }

    /// Writes the host lists, and returns whether dnsmasq must read them again. That stays true,
    /// also after a crash or an error, until [`Self::clear_pending_reload`].
    fn write_host_lists(&self, names: &[String], leases: &[String]) -> Result<bool> {
        let marker = self.public_dir.join(RELOAD_PENDING);
        for (file, content) in [("hosts", names), ("leases", leases)] {
            let path = self.public_dir.join(file);
            if !has_content(&path, content) {
                fs::write(&marker, "").map_err(|error| io_failed(&marker, &error))?;
                update_file(&path, content)?;
            }
        }
        Ok(marker.exists())
    }

    fn clear_pending_reload(&self) -> Result<()> {
        let marker = self.public_dir.join(RELOAD_PENDING);
        fs::remove_file(&marker).map_err(|error| io_failed(&marker, &error))
    }

    /// The lines of the network's `dnsmasq.conf`.
    fn config(
        &self,
        network: &NetworkConfig,
        overlay: &Overlay,
        resolvers: &Resolvers,
    ) -> Vec<String> {
        let Overlay { subnet, mtu, .. } = overlay;
        let domain = dns::domain(network.name.as_str());
        let first = subnet.address();
        let public = self.public_dir.display();
        let pid_file = self.process().pid_file();
        let netmask = std::net::Ipv4Addr::from_bits(!(subnet.size() - 1));
        let forwarding = resolvers.forwarding_config(&overlay.subnets());

        let mut config = lines(&format!(
            "interface=br0
             except-interface=lo
             no-hosts
             addn-hosts={public}/hosts
             {forwarding}
             domain={domain}
             local=/{domain}/
             expand-hosts
             domain-needed
             dhcp-range={first},static,{netmask},1h
             dhcp-hostsfile={public}/leases
             dhcp-option-force=option:mtu,{mtu}
             dhcp-option=tag:secondary,option:router
             dhcp-authoritative
             dhcp-ignore-clid
             dhcp-ignore-names
             dhcp-lease-max=65536
             leasefile-ro
             no-ping
             quiet-dhcp
             quiet-dhcp6
             quiet-ra
             pid-file=\"{}\"",
            pid_file.display()
        ));

        if let Some(subnet) = overlay.subnet6 {
            config.push(format!("dhcp-range={},ra-stateless,64", subnet.address()));
            config.push(format!("ra-param=br0,mtu:{mtu},600"));
        }

        let routed = overlay.routed.iter().map(|routed| dns::domain(routed.name.as_str()));
        config.extend(routed.map(|domain| format!("local=/{domain}/")));
        config.extend(dns_options(overlay));
        config
    }

    /// Stops dnsmasq and removes its public files.
    pub fn remove(&self) {
        self.process().stop();
        // Only managed networks have the directory, and other networks may still use its parent.
        let _ = fs::remove_dir_all(&self.public_dir);
        let _ = self.public_dir.parent().map(fs::remove_dir);
    }
}

/// Whether [`update_file`] has written these lines to the file.
fn has_content(path: &Path, content: &[String]) -> bool {
    fs::read_to_string(path).is_ok_and(|current| current == content.join("\n") + "\n")
}

/// The DHCP options that replace dnsmasq's defaults: itself as the server, and its own domain.
fn dns_options(overlay: &Overlay) -> Vec<String> {
    let mut options = Vec::new();
    let mut add = |family: &str, name: &str, values: Vec<String>| {
        if family == "option" || overlay.subnet6.is_some() {
            // Without values, the option is not sent. Some clients do not ask for the search list.
            let key = if values.is_empty() { "dhcp-option" } else { "dhcp-option-force" };
            let fields = [vec![format!("{family}:{name}")], values].concat();
            options.push(format!("{key}={}", fields.join(",")));
        }
    };

    if !overlay.dns_servers.is_empty() {
        let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) =
            overlay.dns_servers.iter().copied().partition(IpAddr::is_ipv4);
        add("option", "dns-server", v4.iter().map(IpAddr::to_string).collect());
        add("option6", "dns-server", v6.iter().map(|server| format!("[{server}]")).collect());
    }

    if overlay.search.len() > 1 {
        add("option", "domain-search", overlay.search.clone());
        add("option6", "domain-search", overlay.search.clone());
    }
    options
}

/// Whether an address now belongs to another MAC address. dnsmasq would not offer it until the old
/// lease has expired.
fn is_reassigned(past: &BTreeSet<String>, leases: &[String]) -> bool {
    fn parts(lease: &str) -> (Option<&str>, Option<&str>) {
        let mut fields = lease.split(',');
        (fields.next(), fields.next())
    }

    let owners: BTreeMap<_, _> =
        past.iter().map(|lease| parts(lease)).map(|(mac, ip)| (ip, mac)).collect();
    let mut current = leases.iter().map(|lease| parts(lease));
    current.any(|(mac, ip)| owners.get(&ip).is_some_and(|owner| *owner != mac))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reload_stays_pending_after_a_crash() {
        let dir = tempfile::tempdir().unwrap();
        let files = || Files { dir: dir.path().into(), public_dir: dir.path().into() };
        let names = lines("10.10.0.2 web");

        for leases in [Vec::new(), lines("52:54:00:00:00:01,10.10.0.2")] {
            assert!(files().write_host_lists(&names, &leases).unwrap());
            // The next daemon finds the lists current, but dnsmasq has not read them.
            assert!(files().write_host_lists(&names, &leases).unwrap());

            files().clear_pending_reload().unwrap();
            assert!(!files().write_host_lists(&names, &leases).unwrap());
        }
    }
}

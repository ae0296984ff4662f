//! Finds the servers of the host's network file systems, without touching a mount.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

use novacron_model::network::egress::ServerAddress;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileServers {
    pub servers: BTreeSet<ServerAddress>,
    pub has_ceph: bool,
}

impl FileServers {
    /// `/etc/fstab` counts too, because an export admits the host also while it is not mounted.
    pub fn read() -> io::Result<Self> {
        let mut found = Self::default();
        for path in ["/proc/self/mounts", "/etc/fstab"] {
            match std::fs::read(path) {
                Ok(table) => found.add_table(&String::from_utf8_lossy(&table)),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }

    fn add_table(&mut self, table: &str) {
        for line in table.lines().filter(|line| !line.trim_start().starts_with('#')) {
            let mut fields = line.split_whitespace();
            if let (Some(source), Some(filesystem)) = (fields.next(), fields.nth(1)) {
                self.add_mount(source, filesystem, fields.next().unwrap_or_default());
            }
        }
    }

    fn add_mount(&mut self, source: &str, filesystem: &str, options: &str) {
        if filesystem.contains("ceph") {
            self.has_ceph = true;
            return;
        }

        // Neither a URL's scheme nor rclone's `remote:/path` is a host.
        let names_host = !source.contains("://") && !filesystem.contains("rclone");
        let Some(named) = host_of(source).filter(|_| names_host) else { return };

        let option = |name: &str| {
            options.split(',').find_map(|option| option.strip_prefix(name)?.strip_prefix('='))
        };
        let port = |name: &str| option(name)?.parse().ok().filter(|port| *port > 0);

        // The kernel lists the address that it uses, which the name may no longer have.
        let host = option("addr").unwrap_or(named);
        let ssh_port = filesystem.contains("sshfs").then_some(22);
        self.servers
            .insert(ServerAddress { host: host.to_owned(), port: port("port").or(ssh_port) });

        if let Some(port) = port("mountport") {
            let host = option("mountaddr").unwrap_or(host).to_owned();
            self.servers.insert(ServerAddress { host, port: Some(port) });
        }
    }
}

/// The host in `[USER@]HOST:/PATH` or `//HOST/SHARE`.
fn host_of(source: &str) -> Option<&str> {
    let host = match source.strip_prefix("//") {
        Some(share) => share.split('/').next()?,
        None => source.split_once(":/")?.0.rsplit('@').next()?,
    };

    let host = host.trim_matches(['[', ']']);
    let is_valid = host.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:".contains(c));
    (is_valid && !host.is_empty()).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_file_systems_name_their_servers() {
        let mut found = FileServers::default();
        found.add_table(
            "/dev/sda1 / ext4 rw 0 0
             /dev/disk/by-path/pci-0000:00:1f.2:/x /x ext4 rw 0 0
             https://dav.example/x /x davfs rw 0 0
             # old:/export /old nfs defaults 0 0
             nas:/vms /srv/vms nfs4 rw,port=0,clientaddr=10.0.0.1,addr=10.0.0.5 0 0
             [fd00::5]:/b /srv/b nfs rw,mountport=892,port=2050 0 0
             //files/backup /srv/c cifs",
        );

        let expected = ["10.0.0.5", "[fd00::5]:892", "[fd00::5]:2050", "files"];
        assert_eq!(found.servers, expected.map(ServerAddress::parse).into());
        assert!(!found.has_ceph);

        found.add_table("admin@.fs=/ /srv/d ceph mon_addr=10.0.0.7 0 0");
        assert!(found.has_ceph);
    }
}

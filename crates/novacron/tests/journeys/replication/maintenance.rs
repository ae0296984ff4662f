//! A rolling update and a shutdown of hosts that replicate over a data network.

use std::io::Result;

use novacron_lab::site::{Host, Layout, START_DAEMON, Site, VOLUME, other};

use super::site::{wait_for_one_primary, with_site};
use crate::support::site::{assert_restarts_on, launch_writer};

const HOSTS: [&str; 2] = ["a", "b"];
const SETTINGS: &str = r#"
[cluster]
data_network = "10.88.0.0/24"
[host]
update_command = "true"
reboot_command = "touch /run/halt"
power_off_command = "touch /run/halt"
"#;

fn configure_and_start(host: &mut Host) -> Result<()> {
    let address = host.address.replace("10.89.", "10.88.");
    host.run(&format!(
        "ip address add {address}/24 dev eth0
         echo '{SETTINGS}' >> /run/novacron.toml
         sed -i 's/--cluster-listen/& 0.0.0.0:7601 --advertise/' {START_DAEMON}"
    ))?;
    host.start_daemon()
}

/// Does what a service manager would, once the host's command has run.
fn halt(host: &mut Host) -> Result<()> {
    host.stop_daemon("TERM")?;
    host.run("sync")?;
    host.cut_power();
    Ok(())
}

fn wait_for_halt_command(host: &mut Host) -> Result<()> {
    host.run("timeout 240 sh -c 'until [ -e /run/halt ]; do sleep 1; done'").map(drop)
}

fn power_on(site: &mut Site, host: &str) -> Result<()> {
    site.boot(host)?;
    configure_and_start(site.host(host)?)
}

#[test]
fn a_guest_keeps_every_write_through_a_rolling_update_and_a_shutdown() {
    with_site(Layout::TwoWorkers, |site| {
        let (home, mut writes) = launch_writer(site, &[])?;
        for host in HOSTS {
            site.host(host)?.stop_daemon("TERM")?;
            configure_and_start(site.host(host)?)?;
            site.until(&["node", "show", host], "its commands", |node| {
                node["status"]["report"]["system"]["actions"][0].is_string()
            })?;
        }
        site.wait_until_ready()?;
        writes.wait_for_more()?;

        let update = ["cluster", "update", "--reboot", "--node", "a", "--node", "b", "--no-wait"];
        let task = site.run(&update)?;
        for host in HOSTS {
            wait_for_halt_command(site.host(host)?)?;
            site.wait_until_running_on(other(host))?;
            site.wait_until_synced(VOLUME)?;
            halt(site.host(host)?)?;
            site.follow_writes()?.wait_for_more()?;
            power_on(site, host)?;
        }
        site.run(&["task", "wait", task.trim(), "--timeout", "4m"])?;
        site.wait_until_running_on(home)?;
        wait_for_one_primary(site, VOLUME, home)?;
        let connections = site.host(home)?.run(
            "ss -Htn '( sport >= :24000 and sport < :25000 ) \
            or ( dport >= :24000 and dport < :25000 )'",
        )?;
        assert!(
            connections.contains("10.88.0.") && !connections.contains("10.89."),
            "{connections}"
        );

        let mut writes = site.follow_writes()?;
        writes.wait_for_more()?;
        site.run(&["cluster", "shutdown", "--yes", "--guest-timeout", "1s", "--no-wait"])?;
        for host in HOSTS {
            wait_for_halt_command(site.host(host)?)?;
            halt(site.host(host)?)?;
        }
        for host in HOSTS {
            power_on(site, host)?;
        }
        assert_restarts_on(site, home, writes)?;
        site.wait_until_synced(VOLUME)?;
        assert_eq!(site.verify(VOLUME)?, 0);
        Ok(())
    });
}

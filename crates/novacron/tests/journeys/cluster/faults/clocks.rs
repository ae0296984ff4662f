//! A wrong clock does no lasting damage.

use super::site::Site;
use crate::network::fixture::words;
use crate::support::daemon::eventually;

#[test]
fn hosts_that_booted_with_a_wrong_date_return_with_the_whole_audit_log() {
    let mut site = Site::start();
    for (hosts, offset) in [(&["c"][..], "-60d"), (&["a", "b", "c", "d"], "+730d")] {
        for host in hosts {
            site.set_clock(host, offset);
            site.hosts.power_off(host);
            site.hosts.power_on(host);
            site.hosts.lab().ready(host).unwrap();
        }

        for host in hosts {
            site.set_clock(host, "+0");
        }
        site.settle();
    }

    // New connections verify the certificates again.
    site.hosts.lab().kill("d").unwrap();
    site.settle();
    site.hosts.api("a").run(&words("audit verify"));
}

#[test]
fn a_host_with_a_fast_clock_powers_off_with_the_cluster() {
    let mut site = Site::start();
    site.set_clock("d", "+1h");

    // The node cannot tell from a long contact with the leader that the request is recent.
    site.hosts.lab().kill("d").unwrap();
    site.settle();
    site.hosts.api("a").run(&words("cluster shutdown --yes --guest-timeout 1s"));
    eventually("the power-off", || site.hosts.file("d", "off").exists());
}

#[test]
fn a_worker_without_a_usable_certificate_rejoins_and_keeps_its_guest() {
    let mut site = Site::start();
    let guests = site.running_guests();
    let api = site.hosts.api("a");
    let token = api.run(&words("cluster token create --role worker"));
    api.run(&words("cluster ha suspend --for 5m"));

    let lab = site.hosts.lab();
    lab.kill("d").unwrap();
    std::fs::write(lab.data("d").join("cluster/worker.json"), "damaged").unwrap();
    lab.start_with("d", &["--join".to_owned(), token.trim().to_owned()]).unwrap();
    lab.ready("d").unwrap();

    site.wait_for_recovery(&guests);
    api.run(&words("restart d --force --timeout 0s"));
}

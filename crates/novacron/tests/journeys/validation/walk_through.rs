//! Runs the commands of `docs/start/production.md` verbatim on nested test hosts, and checks what
//! the guide says about their results.

mod guide;
mod repository;
mod site;

use serde_json::Value;

use super::{assert_finding, findings};
use guide::Section;
use repository::Repository;
use site::{SITE_VALUES, Site};

const INSTALLED: &str = "1.0.0";
const UPDATED: &str = "1.0.1";

const BOOT_ID: &str = "novacron exec web -- cat /proc/sys/kernel/random/boot_id";

/// Makes both switch ports of `c` drop VLAN 20. The test machine's kernel may lack VLAN filtering.
const REMOVE_VLAN_FROM_C: &str = r#"nft -f - << 'END'
table bridge switch {
    chain ports {
        type filter hook forward priority 0
        iifname { "c1", "c2" } vlan id 20 drop
        oifname { "c1", "c2" } vlan id 20 drop
    }
}
END"#;

#[test]
fn the_guide_leads_from_empty_hosts_to_a_validated_cluster() {
    let repository = Repository::create(INSTALLED);
    let mut site = Site::start(&repository);

    let mut sections = guide::sections().into_iter();
    let mut run_through =
        |site: &mut Site, heading: &str| run_sections(site, &mut sections, heading);

    run_through(&mut site, "Before you start");
    site.run_on_all(&format!("echo '{SITE_VALUES}' >> /root/site.env"));

    let printed = run_through(&mut site, "Form the cluster");
    assert!(printed.contains("quorum is healthy: tolerates the failure of one of 3 voters"));

    run_through(&mut site, "Send alerts");
    assert_eq!(site.webhook_requests.try_recv().as_deref(), Ok("/hook"));

    run_through(&mut site, "Launch the first HA VM");
    assert_first_vm_works(&mut site);

    let boot_id = site.host("a").run(BOOT_ID);
    repository.publish(UPDATED);
    run_through(&mut site, "Update the hosts");
    assert_updated(&mut site);

    run_through(&mut site, "Validate the cluster");
    assert_validation_is_clean(&mut site);

    assert_missing_vlan_is_named(&mut site);
    assert_eq!(site.host("a").run(BOOT_ID), boot_id, "the guest has restarted");
    assert!(site.bmcs.iter().all(|bmc| bmc.requests().is_empty()), "a host was fenced");
    assert!(sections.all(|section| section.blocks.is_empty()), "the guide has further commands");
}

/// Runs the next sections, up to the one with this heading, and returns their output.
fn run_sections(
    site: &mut Site,
    sections: &mut impl Iterator<Item = Section>,
    last_heading: &str,
) -> String {
    let mut printed = String::new();
    for section in sections {
        println!("=== {}", section.heading);
        for block in &section.blocks {
            printed += &site.run(block);
        }
        if section.heading == last_heading {
            return printed;
        }
    }
    panic!("the guide has no section \"{last_heading}\"");
}

fn assert_first_vm_works(site: &mut Site) {
    let page = site.nas.run("curl -fsS http://$(awk '$4 == \"web\" { print $3 }' /run/leases)");
    assert_eq!(page, "micro guest web\n");

    let volume = site.host("a").json("volume show web-root");
    let replicas = volume["status"]["replicas"].as_array().unwrap();
    assert_eq!(replicas.iter().filter(|replica| replica["state"] == "current").count(), 2);

    let backups = site.host("a").json("backup list");
    assert_eq!(backups[0]["status"]["boot_test"]["state"], "passed");
}

/// Each host has the new package, and its daemon no longer runs the replaced file.
fn assert_updated(site: &mut Site) {
    let printed = site.run_on_all(
        "dpkg-query --show novacron
         readlink /proc/$(systemctl show --value --property MainPID novacron)/exe",
    );
    assert_eq!(printed, format!("novacron\t{UPDATED}\n/usr/bin/novacron\n").repeat(3));
}

fn assert_validation_is_clean(site: &mut Site) {
    let validation = &site.host("a").json("cluster validation list")[0];
    assert!(findings(validation, "failed").is_empty());

    // Emulated disks and links are slow. Nothing else may be left to the operator.
    let mut warnings = findings(validation, "warning");
    warnings.retain(|line| !line.starts_with("store:") && !line.contains("Mbit/s"));
    assert!(warnings.is_empty(), "{warnings:#?}");

    // The guide's command names no node for a failover.
    assert_finding(validation, "skipped", &["failover:"]);
    assert_eq!(findings(validation, "skipped").len(), 1);

    let all_nodes = r#""a", "b" and "c""#;
    assert_finding(validation, "passed", &["migration:", "\"mirror\"", all_nodes]);
    assert_finding(validation, "passed", &["restores:", "\"vault\"", "\"mirror\""]);
    assert_finding(validation, "passed", &["1500 bytes", "default/office", all_nodes]);
    assert_finding(validation, "passed", &["bmc:", all_nodes]);
    site.host("a").run("grep -q default/office /root/validation.html");
}

fn assert_missing_vlan_is_named(site: &mut Site) {
    site.switches.run(REMOVE_VLAN_FROM_C).unwrap();

    let validate = "cluster validate --network office --node b --node c --pool default";
    let validation: Value = site.host("a").json(&format!("{validate} || [ $? = 1 ]"));

    let fault = ["default/office", r#""b" and "c""#, "add VLAN 20 to the switch ports"];
    assert_finding(&validation, "failed", &fault);
    assert_eq!(findings(&validation, "failed").len(), 1);
}

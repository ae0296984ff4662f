//! Checks the kernel's limits that a host with many guests reaches.

use std::fs;
use std::path::Path;

use novacron_driver_qemu::doctor::{Finding, Verdict};

/// Each sysctl, with what the host itself needs and an allowance for each guest.
const LIMITS: [(&str, u64, u64); 4] = [
    ("fs.inotify.max_user_instances", 64, 1),
    ("fs.aio-max-nr", 1024, 1024),
    ("net.ipv4.neigh.default.gc_thresh3", 512, 4),
    ("net.ipv6.neigh.default.gc_thresh3", 512, 8),
];

/// Nothing on a host without guests, or for a user who cannot see them.
pub fn findings(data_dir: &Path) -> Vec<Finding> {
    let Ok(entries) = fs::read_dir(data_dir.join("run")) else { return Vec::new() };
    let guests = entries.flatten().filter(|entry| entry.path().join("pid").exists()).count();
    if guests == 0 { Vec::new() } else { check(guests as u64, read_sysctl) }
}

/// A network namespace lacks the neighbour limits.
fn read_sysctl(name: &str) -> Option<u64> {
    let path = Path::new("/proc/sys").join(name.replace('.', "/"));
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

fn check(guests: u64, read: impl Fn(&str) -> Option<u64>) -> Vec<Finding> {
    let finding = |verdict, sentence, todo| Finding { check: "limits", verdict, sentence, todo };

    let mut findings = Vec::new();
    for (name, for_host, per_guest) in LIMITS {
        let needed = for_host + guests * per_guest;
        if let Some(current) = read(name).filter(|current| *current < needed) {
            let sentence = format!("{name} is {current}, and {guests} guests may need {needed}");
            let advised = (2 * needed).next_power_of_two();
            let todo = format!("run `sysctl {name}={advised}`, and add that to /etc/sysctl.d");
            findings.push(finding(Verdict::Warn, sentence, Some(todo)));
        }
    }

    if findings.is_empty() {
        let sentence = "the kernel's inotify, AIO and neighbour limits suit the running guests";
        findings.push(finding(Verdict::Ok, sentence.to_owned(), None));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_limit_is_too_low_for_many_guests() {
        let read = |name: &str| name.contains("inotify").then_some(128);
        assert_eq!(check(10, read)[0].verdict, Verdict::Ok);

        let warning = check(200, read).remove(0);
        assert!(warning.todo.unwrap().contains("fs.inotify.max_user_instances=1024"));
    }
}

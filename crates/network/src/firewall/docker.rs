//! NovaCron's rules in `DOCKER-USER`. Docker sets the policy of iptables' `FORWARD` chain to drop.

use novacron_model::Result;

use crate::linux::UPLINK_PREFIX;
use crate::namespace::{Namespace, find_program};

/// Adds or removes the rules, which carry `comment`. Does nothing on a host without Docker.
pub(crate) fn apply(comment: &str, is_needed: bool) -> Result<()> {
    if find_program("iptables").is_none() {
        return Ok(());
    }

    let iptables = |arguments: &[&str]| Namespace::HOST.run("iptables", arguments, "");
    let Ok(listed) = iptables(&["-w", "-S", "DOCKER-USER"]) else { return Ok(()) };

    let links = format!("{UPLINK_PREFIX}+");
    for direction in ["-i", "-o"] {
        let option = format!("{direction} {links}");
        let exists = listed.lines().any(|rule| rule.contains(&option) && rule.contains(comment));
        if exists != is_needed {
            let verb = if is_needed { "-I" } else { "-D" };
            let rule = [direction, &links, "-m", "comment", "--comment", comment, "-j", "ACCEPT"];
            iptables(&[&["-w", verb, "DOCKER-USER"][..], &rule[..]].concat())?;
        }
    }
    Ok(())
}

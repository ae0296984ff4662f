//! Finds other firewalls on the host that drop the traffic of managed networks. A packet must pass
//! every table, so NovaCron's own cannot override them.

use serde_json::Value;

use crate::linux::VXLAN_PORT;
use crate::namespace::Namespace;

/// A firewall that is in the way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    /// What it drops.
    pub problem: String,
    /// How to let the traffic pass.
    pub advice: String,
}

/// Lists the obstacles in this process's network namespace. Changes nothing.
pub fn find() -> Vec<Obstacle> {
    let listed = Namespace::HOST.run("nft", &["-json", "list", "chains"], "").unwrap_or_default();
    let listed: Value = serde_json::from_str(&listed).unwrap_or_default();
    let items = listed["nftables"].as_array().into_iter().flatten();
    obstacles(&items.map(|item| &item["chain"]).filter(|it| it.is_object()).collect::<Vec<_>>())
}

fn obstacles(chains: &[&Value]) -> Vec<Obstacle> {
    let text = |chain: &Value, field: &str| chain[field].as_str().unwrap_or_default().to_owned();
    let has_chain = |prefix: &str| chains.iter().any(|it| text(it, "name").starts_with(prefix));
    let obstacle = |problem: &str, advice: String| Obstacle { problem: problem.to_owned(), advice };
    let mut found = Vec::new();
    if chains.iter().any(|chain| chain["table"] == "firewalld") {
        let advice = format!(
            "firewall-cmd --permanent --zone=trusted --add-interface='ncu*' && \
             firewall-cmd --permanent --add-port={VXLAN_PORT}/udp && firewall-cmd --reload"
        );
        found.push(obstacle("firewalld may drop VXLAN and the guests' routed traffic", advice));
    }
    for chain in chains.iter().filter(|it| it["policy"] == "drop" && it["family"] != "ip6") {
        let is_iptables = chain["table"] == "filter" && chain["family"] == "ip";
        let owner = if is_iptables && has_chain("ufw-") {
            "ufw".to_owned()
        } else {
            let [family, table, name] = ["family", "table", "name"].map(|field| text(chain, field));
            format!("chain {name} of table {family} {table}")
        };
        match chain["hook"].as_str() {
            // The daemon adds its own rules to Docker's chain.
            Some("forward") if is_iptables && has_chain("DOCKER-USER") => {}
            Some("forward") => found.push(obstacle(
                &format!("{owner} drops the guests' routed traffic by default"),
                "allow forwarding from and to the interfaces ncu*".to_owned(),
            )),
            Some("input") => found.push(obstacle(
                &format!("{owner} drops VXLAN from other nodes by default"),
                format!("allow UDP port {VXLAN_PORT} from the other nodes"),
            )),
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_dropping_chain_is_named_unless_it_is_dockers() {
        let forward = json!({
            "family": "ip", "table": "filter", "name": "FORWARD", "hook": "forward",
            "policy": "drop",
        });
        let named = |name: &str| json!({"family": "ip", "table": "filter", "name": name});
        let problem = |chains: &[&Value]| obstacles(chains).pop().map(|found| found.problem);
        assert!(problem(&[&forward]).unwrap().starts_with("chain FORWARD of table ip filter"));
        assert!(problem(&[&forward, &named("ufw-before-forward")]).unwrap().starts_with("ufw"));
        assert_eq!(problem(&[&forward, &named("DOCKER-USER")]), None);
    }
}

//! Finds what is allowed in an object, but is often the result of a mistake.

use novacron_model::compute::vm::cloud_init::user_data::header_warning;
use novacron_model::compute::vm::{Nic, Placement};
use novacron_model::identity::grant::GrantSpec;
use novacron_model::network::security_group::{IpProtocol, SecurityGroupSpec, TrafficDirection};
use novacron_model::{Kind, KindId, Object, Volume, json};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The warnings about an object in the form that the API returns, which may be that of a dry run.
pub fn warnings(kind: KindId, object: &Value) -> Vec<String> {
    let spec = &object["spec"];
    let mut found: Vec<String> = match kind {
        KindId::Vm => ignored_user_data(spec).into_iter().chain(unplaced_vm(object)).collect(),
        KindId::Template => ignored_user_data(&spec["vm"]).into_iter().collect(),
        KindId::Grant => system_wide_grant(spec).into_iter().collect(),
        KindId::SecurityGroup => open_rules(spec),
        KindId::Volume => volume_warnings(object),
        _ => Vec::new(),
    };
    if !object["meta"]["deleting"].is_null() {
        found.push("it is being deleted".to_owned());
    }

    let status = &object["status"];
    let reported = status["warnings"].as_array().into_iter().flatten().chain([&status["warning"]]);
    for warning in reported.filter_map(Value::as_str) {
        if !found.iter().any(|known| known == warning) {
            found.push(warning.to_owned());
        }
    }
    found
}

/// The warnings about what an update takes from a VM's NICs. A declared list replaces the stored
/// one, so it also resets what an import, a template or another tool has set.
pub fn nic_warnings(current: &Value, planned: &Value) -> Vec<String> {
    let [before, after] =
        [current, planned].map(|vm| decode::<Vec<Nic>>(&vm["spec"]["nics"]).unwrap_or_default());

    let mut found = Vec::new();
    for (position, new) in after.iter().enumerate() {
        let index = new.device_index_at(position);
        let same = before.iter().enumerate().find(|(at, old)| old.device_index_at(*at) == index);
        let Some((_, old)) = same else { continue };

        if old.model.is_some() && new.model.is_none() {
            found.push(format!(
                "nics[{position}] returns to the default model, for which the guest needs a driver"
            ));
        }
        if !old.security_groups.is_empty() && new.security_groups.is_empty() {
            found
                .push(format!("nics[{position}] loses its security groups, so all traffic passes"));
        }
    }
    found
}

fn ignored_user_data(spec: &Value) -> Option<String> {
    header_warning(spec["cloud_init"]["user_data"].as_str()?).map(Into::into)
}

fn unplaced_vm(vm: &Value) -> Option<String> {
    let placement = &vm["status"]["placement"];
    let reason = placement["reason"].as_str().filter(|_| placement["node"].is_null())?;
    let name = &vm["meta"]["name"];
    Some(match reason.strip_prefix(Placement::NO_FIT) {
        Some(rejections) => format!("VM {name} fits on no node{rejections}"),
        None => format!("VM {name} is not placed yet: {reason}"),
    })
}

fn decode<T: DeserializeOwned>(value: &Value) -> Option<T> {
    json::read(value).ok().map(|decoded| decoded.value)
}

fn system_wide_grant(spec: &Value) -> Option<String> {
    let grant: GrantSpec = decode(spec)?;
    if grant.project.is_some() || grant.organization.is_some() {
        return None;
    }
    Some(format!(
        "the grant names no project or organization, so user \"{}\" is {} of the whole system",
        grant.user.name, grant.role
    ))
}

/// A tool that drops misspelt keys leaves such a rule. Stating the source shows that it is meant.
fn open_rules(spec: &Value) -> Vec<String> {
    let Some(group) = decode::<SecurityGroupSpec>(spec) else {
        return Vec::new();
    };

    let mut found = Vec::new();
    for (position, rule) in group.rules.iter().enumerate() {
        let has_ports =
            matches!(rule.protocol, IpProtocol::Tcp | IpProtocol::Udp | IpProtocol::Any);
        let is_limited = rule.port.is_some() || rule.cidr.is_some() || rule.group.is_some();
        if rule.direction == TrafficDirection::Ingress && has_ports && !is_limited {
            found.push(format!(
                "rules[{position}] has no port, cidr or group, so it opens every port to every \
                 address"
            ));
        }
    }
    found
}

/// A dry run has no status, so its warnings are derived here.
fn volume_warnings(object: &Value) -> Vec<String> {
    let Some(mut volume) = decode::<Object<Volume>>(object) else {
        return Vec::new();
    };
    Volume::summarize(&volume.meta, &volume.spec, &mut volume.status);
    volume.status.warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_nic_that_loses_its_model_or_groups_gets_warnings() {
        let vm = |nics: Value| json!({"spec": {"nics": nics}});
        let current = vm(json!([{"model": "e1000e", "security_groups": ["web"]}, {}]));

        assert_eq!(nic_warnings(&current, &vm(json!([{}, {}]))).len(), 2);
        assert!(nic_warnings(&current, &vm(json!([{"device_index": 1}]))).is_empty());
        assert!(nic_warnings(&current, &current).is_empty());
    }
}

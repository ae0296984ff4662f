//! The standard names of fields that were released under another one. Requests may use either
//! name. Responses and stored objects have the released one.

use serde_json::Value;

use crate::error::{Error, Result};

/// A schema, the released name of one of its optional fields, and that field's standard name.
pub const STANDARD_NAMES: &[(&str, &str, &str)] = &[
    ("AlertRuleSpec", "labels", "alert_labels"),
    ("BackupPolicySpec", "keep", "retention"),
    ("BackupPolicySpec", "parallel", "max_concurrent"),
    ("BackupRestoreRequest", "run", "desired_state"),
    ("CloneRequest", "run", "desired_state"),
    ("DeniedSource", "until", "expires_at"),
    ("DrainRequest", "at_once", "max_concurrent"),
    ("GroupSpec", "over", "topology"),
    ("JoinTokenSpec", "expires", "expires_at"),
    ("LaunchRequest", "run", "desired_state"),
    ("Nic", "ports", "port_forwards"),
    ("ProfileSpec", "pinned", "cpu_pinning"),
    ("QuotaSpec", "burst", "grace_period"),
    ("QuotaSpec", "requests", "requests_per_second"),
    ("RepositorySpec", "id", "storage_id"),
    ("ScalingGroupSpec", "warm", "warm_pool_size"),
    ("TemplateSpec", "labels", "vm_labels"),
    ("TokenSpec", "expires", "expires_at"),
    ("VmSpec", "boot", "boot_order"),
    ("VmSpec", "groups", "placement_groups"),
    ("VmSpec", "on", "node_selector"),
    ("VmSpec", "pinned", "cpu_pinning"),
    ("VmSpec", "restart", "restart_policy"),
    ("VmSpec", "run", "desired_state"),
    ("VmSpec", "snapshots", "snapshot_schedule"),
];

/// A schema, one of its fields, and the schema of that field's value or items. It lists the ways
/// from a request to the schemas above.
pub const NESTED_SCHEMAS: &[(&str, &str, &str)] = &[
    ("LoadBalancerSpec", "deny", "DeniedSource"),
    ("TemplateSpec", "vm", "VmSpec"),
    ("VmSpec", "nics", "Nic"),
    ("VmSpec", "tuning", "ProfileSpec"),
];

/// Gives the fields of a value of `schema`, or of a merge patch for one, their released names.
/// `path` is the value's path in the request, for errors.
pub fn use_released(schema: &str, path: &str, value: &mut Value) -> Result<()> {
    let child =
        |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };

    if let Value::Array(items) = value {
        let mut objects = items.iter_mut().enumerate().filter(|(_, item)| item.is_object());
        return objects
            .try_for_each(|(index, item)| use_released(schema, &format!("{path}[{index}]"), item));
    }

    let Value::Object(fields) = value else { return Ok(()) };
    for (_, released, standard) in STANDARD_NAMES.iter().filter(|row| row.0 == schema) {
        let Some(given) = fields.remove(*standard) else { continue };
        let slot = fields.entry(*released).or_insert(Value::Null);
        if slot.is_null() {
            *slot = given;
        } else if !given.is_null() && given != *slot {
            let (field, other) = (child(standard), child(released));
            let message = format!("{field} and {other} are the same field, with different values");
            return Err(Error::invalid(field, message).hint(format!("remove {other}")));
        }
    }

    for (_, field, inner) in NESTED_SCHEMAS.iter().filter(|row| row.0 == schema) {
        if let Some(value) = fields.get_mut(*field) {
            use_released(inner, &child(field), value)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_are_replaced_at_every_depth_but_not_in_labels() {
        let mut spec = json!({"vm_labels": {"desired_state": "x"},
            "vm": {"node_selector": null, "nics": [{}, {"port_forwards": []}]}});
        use_released("TemplateSpec", "spec", &mut spec).unwrap();
        let vm = json!({"on": null, "nics": [{}, {"ports": []}]});
        assert_eq!(spec, json!({"labels": {"desired_state": "x"}, "vm": vm}));
    }

    #[test]
    fn both_names_of_a_field_must_agree() {
        let mut same = json!({"run": "running", "desired_state": "running"});
        use_released("VmSpec", "spec", &mut same).unwrap();
        assert_eq!(same, json!({"run": "running"}));
        let mut spec = json!({"nics": [{"ports": [], "port_forwards": [{}]}]});
        let error = use_released("VmSpec", "spec", &mut spec).unwrap_err();
        assert_eq!(error.field.as_deref(), Some("spec.nics[0].port_forwards"));
    }
}

//! Example objects of every kind that has or is the target of a reference. All names in their
//! references are `other`. `NAME` stands for the object's name, and `COUNT` for a unique number.

use novacron_model::KindId;
use serde_json::{Value, json};

/// The first example is the smallest.
pub fn specs_for(kind: KindId) -> Vec<Value> {
    let examples = match kind {
        KindId::Vm => vms(),
        KindId::Template => {
            let mut specs = vms();
            specs.push(json!({"disks": [{"name": "root", "size": 1 << 30, "pool": "other"}]}));
            specs.push(json!({"disks": [{"name": "root", "image": "other"}]}));
            let boot_disk = specs[0]["disks"].clone();
            let templates = specs.into_iter().map(|mut spec| {
                if spec["disks"].is_null() && spec["image"].is_null() {
                    spec["disks"] = boot_disk.clone();
                }
                json!({"vm": spec})
            });
            templates.chain([json!({"from": {"vm": "other", "no_disks": true}})]).collect()
        }
        _ => Vec::new(),
    };
    let groups = [compute(kind), storage(kind), network(kind), identity(kind)];
    examples.into_iter().chain(groups.into_iter().filter_map(as_list).flatten()).collect()
}

fn as_list(examples: Value) -> Option<Vec<Value>> {
    serde_json::from_value(examples).ok()
}

fn vms() -> Vec<Value> {
    vec![
        json!({"disks": [{"name": "root", "size": 1 << 30}]}),
        json!({"image": "other"}),
        json!({"cdroms": [{"name": "cd", "image": "other"}]}),
        json!({"devices": [{"name": "gpu", "class": "other"}]}),
        json!({"groups": ["other"], "profile": "other"}),
        json!({"nics": [{"network": "other", "security_groups": ["other"]}]}),
        json!({"disks": [{"name": "data", "volume": "other"}]}),
        json!({"import_source": {"hypervisor": "other", "id": "vm-1", "uuid": "42"}}),
    ]
}

fn compute(kind: KindId) -> Value {
    match kind {
        KindId::Group => json!([{"policy": "affinity"}]),
        KindId::Profile => json!([{}]),
        KindId::DeviceClass => json!([{"match": ["10de:2236"]}]),
        KindId::Hypervisor => json!([{
            "kind": "vsphere", "url": "https://vc", "user": "u", "password": "p",
            "projects": ["other"],
        }]),
        KindId::BulkImport => json!([{
            "hypervisor": "other", "patterns": ["*"], "pool": "other",
            "pools": [{"from": "fast", "to": "other"}], "networks": [{"to": "other"}],
        }]),
        KindId::ScalingGroup => json!([{
            "template": "other", "policy": {"min": 0, "max": 1, "size": 0},
            "load_balancer": "other",
        }]),
        _ => Value::Null,
    }
}

fn storage(kind: KindId) -> Value {
    match kind {
        KindId::Pool => json!([{"path": "/srv/pools/NAME"}]),
        KindId::Image => {
            json!([{"source": {"upload": {}}}, {"source": {"upload": {}}, "pool": "other"}])
        }
        KindId::Volume => json!([
            {"size": 1 << 30},
            {"size": 1 << 30, "pool": "other"},
            {"size": 1 << 30, "image": "other"},
            {"size": 1 << 30, "source": {"volume": "other"}},
        ]),
        KindId::Snapshot => json!([{"vm": "other"}]),
        KindId::TieringPolicy => json!([{"projects": ["other"]}, {"archive_to": "other"}]),
        KindId::Repository => json!([{"path": "/srv/backups/NAME"}]),
        KindId::BackupKey => json!([{"key": "k", "fingerprint": "NAME"}]),
        KindId::Backup => json!([{"vm": "other", "repository": "other", "key": "other"}]),
        KindId::BootTest => json!([{"backup": "other"}]),
        KindId::BackupPolicy => {
            json!([{"repository": "other", "key": "other"},
                {"repository": "vault", "replicate_to": "other"},
                {"repository": "vault", "vms": ["other"]}])
        }
        KindId::BackupJob => json!([
            {"operation": "scan", "repository": "other", "keys": ["other"]},
            {"operation": "sync", "repository": "vault", "from": "other"},
            {"operation": "verify", "repository": "other", "backup": "other"},
        ]),
        KindId::DrPlan => json!([{
            "repository": "other", "vms": [{"name": "web"}], "pool": "other",
            "networks": [{"from": "lan", "to": "other"}],
        }]),
        KindId::Site => {
            json!([{}, {"pool": "other", "networks": [{"from": "lan", "to": "other"}]}])
        }
        KindId::Replication => {
            json!([{"site": "other", "selector": {"app": "shop"}, "vms": ["other"]}])
        }
        _ => Value::Null,
    }
}

fn network(kind: KindId) -> Value {
    let listeners = json!([{"protocol": "http", "port": 8080}]);
    let backend = json!({"name": "web", "labels": {"tier": "web"}, "port": 80});
    match kind {
        KindId::Network => json!([
            {"kind": "managed", "subnet": "10.COUNT.0.0/24"},
            {"kind": "bridge", "uplink": "other"},
        ]),
        KindId::Uplink => json!([{"nics": ["enoCOUNT"]}]),
        KindId::SecurityGroup => {
            json!([{}, {"rules": [{"protocol": "tcp", "port": 22, "group": "other"}]}])
        }
        KindId::AddressPool => json!([{"ranges": [{"first": "192.0.2.10", "last": "192.0.2.19"}]}]),
        KindId::FloatingIp => json!([
            {"pool": "other"},
            {"pool": "other", "vm": "other"},
            {"pool": "other", "virtual_address": {"network": "other", "address": "10.1.0.9"}},
            {"pool": "other", "forwards": [{"port": 22, "vm": "other", "guest_port": 22}]},
        ]),
        KindId::LoadBalancer => json!([
            {"listeners": listeners, "backends": [backend]},
            {"listeners": listeners, "backends": [backend], "floating_ip": "other"},
            {"listeners": listeners, "backends": [
                {"name": "web", "labels": {"tier": "web"}, "port": 80, "network": "other"},
            ]},
        ]),
        _ => Value::Null,
    }
}

fn identity(kind: KindId) -> Value {
    let user = json!({"name": "other"});
    let provider = |more: Value| {
        let mut spec = json!({"issuer": "https://example.org", "client": {"id": "c"}});
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        spec
    };
    match kind {
        KindId::Organization => json!([{}]),
        KindId::Project => json!([{}, {"default_network": "other"}]),
        KindId::User => json!([{}, {"organization": "other"}]),
        KindId::Role => json!([{"permissions": ["vm:read"]}]),
        KindId::Token => json!([{"user": user}, {"project": "other"}, {"role": "other"}]),
        KindId::Grant => json!([
            {"user": user, "role": "other", "project": "other"},
            {"user": user, "role": "other", "organization": "other"},
        ]),
        KindId::Provider => json!([
            provider(json!({"organization": "other"})),
            provider(json!({"roles": [{"group": "g", "role": "other", "project": "other"}]})),
            provider(json!({"roles": [{"group": "g", "role": "other", "organization": "other"}]})),
        ]),
        _ => Value::Null,
    }
}

//! Finds a disk's block nodes by its source, and makes NBD sockets reachable for a guest.

use novacron_driver::Drive;
use novacron_model::Result;
use novacron_model::storage::disk_source::DiskSource;
use serde_json::Value;

use super::fdset::refers_to;
use super::run_dir::RunDir;

/// Finds the format node of a drive by its source, so the original drive order need not be known.
pub(super) fn node_backed_by<'a>(nodes: &'a [Value], source: &DiskSource) -> Option<&'a Value> {
    let name = nodes
        .iter()
        .filter(|node| is_protocol_node(node, source))
        .find_map(|node| node["node-name"].as_str()?.strip_suffix("-file"))?;
    nodes.iter().find(|node| node["node-name"] == name)
}

fn is_protocol_node(node: &Value, source: &DiskSource) -> bool {
    let file = node["file"].as_str().unwrap_or_default();
    match source {
        DiskSource::File(path) => node["drv"] == "file" && refers_to(path, &node["file"]),
        DiskSource::Block(path) => node["drv"] == "host_device" && refers_to(path, &node["file"]),
        DiskSource::Rbd(rbd) => {
            let options = file.strip_prefix("json:").map(serde_json::from_str::<Value>);
            let options = options.and_then(std::result::Result::ok).unwrap_or_default();
            node["drv"] == "rbd" && options["pool"] == rbd.pool && options["image"] == rbd.image
        }
        DiskSource::Nbd(socket) => {
            let name = file.split_once("?socket=").map(|(_, name)| name);
            node["drv"] == "nbd" && name.is_some_and(|name| socket.ends_with(name))
        }
    }
}

/// Links the sockets of a drive's NBD servers into the guest's working directory.
pub(super) fn link_sockets(run: &RunDir, drive: &Drive) -> Result<()> {
    let backing = drive.backing.iter().map(|(source, _)| source);
    for source in backing.chain([&drive.source]) {
        if let DiskSource::Nbd(socket) = source {
            run.link_socket(socket)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use novacron_model::storage::disk_source::RbdImage;
    use serde_json::json;

    use super::*;

    #[test]
    fn each_kind_of_source_finds_its_own_node() {
        let (pool, image, user) = ("vms".to_owned(), "a".to_owned(), "admin".to_owned());
        let rbd = RbdImage { pool, image, config: "/ceph.conf".into(), user };
        let disks = [
            (DiskSource::File("/a".into()), "file", "/a"),
            (DiskSource::Block("/a".into()), "host_device", "/a"),
            (DiskSource::Rbd(rbd), "rbd", r#"json:{"pool": "vms", "image": "a"}"#),
            (DiskSource::Nbd("/nbd/a.sock".into()), "nbd", "nbd+unix://?socket=a.sock"),
        ];
        let mut nodes = Vec::new();
        for (_, driver, file) in &disks {
            nodes.push(json!({"node-name": format!("{driver}-file"), "drv": driver, "file": file}));
            nodes.push(json!({"node-name": driver, "drv": "raw", "file": file}));
        }
        for (source, driver, _) in &disks {
            assert_eq!(node_backed_by(&nodes, source).unwrap()["node-name"], *driver);
        }
        assert_eq!(node_backed_by(&nodes, &DiskSource::Nbd("/nbd/b.sock".into())), None);
    }
}

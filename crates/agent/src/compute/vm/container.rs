//! Resolves the container settings of a VM for its driver.

use std::collections::BTreeMap;

use novacron_driver::{Container, ContainerImage, NicAddress, RegistryCredentials};
use novacron_model::compute::vm::ContainerSpec;
use novacron_model::network::PORT_VM_INDEX;
use novacron_model::network::addressing::port_uid;
use novacron_model::{Error, Image, Network, Object, Port, Result, Vm};
use novacron_store::{Key, Snapshot, object};

use crate::node::{Node, project_of};

/// `None` if the VM is not a container.
pub(super) async fn build(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
) -> Result<Option<Container>> {
    let Some(spec) = &vm.spec.container else { return Ok(None) };
    let image = match &vm.spec.image {
        Some(name) => imported_image(node, state, key, name.as_str()).await?,
        None => registry_image(node, key, spec).await?,
    };

    let mounts = spec.mounts.iter().map(|mount| (mount.disk.to_string(), mount.path.clone()));
    Ok(Some(Container {
        image,
        entrypoint: spec.entrypoint.clone(),
        user: spec.user.clone(),
        shm_size: spec.shm_size,
        command: spec.command.clone(),
        env: spec.env.clone(),
        mounts: mounts.collect(),
        addresses: addresses(state, key, vm)?,
    }))
}

async fn imported_image(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    name: &str,
) -> Result<ContainerImage> {
    let image = object::expect::<Image>(state, Some(project_of(key)?), name)?;
    let pool = node.pool(state, image.spec.pool.as_str()).await?;
    let files = pool.require_images()?.image(image.meta.uid).await?;
    let wrong_kind = || Error::conflict(format!("image \"{name}\" is not a container image"));
    Ok(ContainerImage::Archive { uid: image.meta.uid, path: files.archive.ok_or_else(wrong_kind)? })
}

async fn registry_image(node: &Node, key: &Key, spec: &ContainerSpec) -> Result<ContainerImage> {
    let reference = spec.image.as_deref().unwrap_or_default().parse()?;
    let credentials = match (&spec.username, &spec.password) {
        (Some(username), Some(secret)) => {
            let password = node.config.secrets.open(key, secret).await?;
            Some(RegistryCredentials { username: username.clone(), password })
        }
        _ => None,
    };
    Ok(ContainerImage::Registry { reference, credentials })
}

/// The addresses of the VM's ports on managed networks.
fn addresses(state: &Snapshot, key: &Key, vm: &Object<Vm>) -> Result<BTreeMap<usize, NicAddress>> {
    let mut all = BTreeMap::new();
    for port in object::try_indexed::<Port>(state, PORT_VM_INDEX, &vm.meta.uid.to_string())? {
        // Right after a restart, the port may still have the position from the previous run.
        let position = vm.spec.nics.iter().flatten().enumerate().position(|(at, nic)| {
            port_uid(vm.meta.uid, port.spec.network_uid, nic.device_index_at(at)) == port.meta.uid
        });
        let Some(nic) = position else { continue };

        let port = port.spec;
        let name = &port.network;
        let network = object::expect::<Network>(state, Some(project_of(key)?), name.as_str())?;
        let Some(ipv4) = port.ipv4 else { continue };
        let Some(subnet) = network.spec.subnet else { continue };

        let mtu = network.status.effective_mtu(&network.spec);
        let search = network.spec.search_list(name.as_str());
        let dns_servers = network.spec.dns_servers;
        all.insert(nic, NicAddress { ipv4, subnet, ipv6: port.ipv6, mtu, dns_servers, search });
    }
    Ok(all)
}

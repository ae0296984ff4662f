//! Reads the sources of imports from their hypervisors.

use std::collections::BTreeMap;

use async_trait::async_trait;
use novacron_control::compute::import::bulk::{Folders, Inspection, wanted_sources};
use novacron_model::compute::hypervisor::discovered::DiscoveredVmSpec;
use novacron_model::compute::hypervisor::inventory::VmInfo;
use novacron_model::compute::hypervisor::source::SourceVm;
use novacron_model::compute::hypervisor::{HypervisorSpec, HypervisorState};
use novacron_model::{BulkImport, Error, Hypervisor, Name, Object, Result};
use novacron_store::object;

use crate::agents::ByteStream;
use crate::state::Api;

/// Each call logs in to the hypervisor, and changes nothing there.
#[async_trait]
pub trait Sources: Send + Sync + 'static {
    async fn folders(&self, hypervisor: &HypervisorSpec) -> Result<Folders>;

    /// One result for each ID.
    async fn inspect(
        &self,
        hypervisor: &HypervisorSpec,
        ids: &[String],
    ) -> Result<Vec<Result<SourceVm>>>;

    /// The raw content of the disk at a position of a stopped VM.
    async fn read_disk(
        &self,
        hypervisor: &HypervisorSpec,
        vm: VmInfo,
        position: usize,
    ) -> Result<ByteStream>;
}

/// Refuses a hypervisor that is known to be unreachable, because failed logins lock its account.
pub(crate) fn connect<'a>(api: &'a Api, name: &Name) -> Result<(&'a dyn Sources, HypervisorSpec)> {
    let hypervisor = object::expect::<Hypervisor>(&api.store.snapshot(), None, name.as_str())?;
    if hypervisor.status.state == HypervisorState::Unreachable {
        return Err(Error::unavailable(format!("hypervisor \"{name}\" is not reachable"))
            .hint(format!("see `novacron hypervisor show {name}`")));
    }

    let unsupported = || Error::unsupported("this server cannot connect to hypervisors");
    Ok((api.config.sources.as_deref().ok_or_else(unsupported)?, hypervisor.spec))
}

pub(crate) async fn inspect_one(api: &Api, discovered: &DiscoveredVmSpec) -> Result<SourceVm> {
    let (sources, hypervisor) = connect(api, &discovered.hypervisor)?;
    let found = sources.inspect(&hypervisor, std::slice::from_ref(&discovered.vm.id)).await?.pop();
    let source = found.transpose()?.filter(|source| source.uuid == discovered.vm.uuid);
    source.ok_or_else(|| Error::conflict("the VM has just been changed").hint("try again"))
}

/// Reads all VMs that a plan selects.
pub(crate) async fn inspect_plan(api: &Api, plan: &Object<BulkImport>) -> Result<Inspection> {
    let (sources, hypervisor) = connect(api, &plan.spec.hypervisor)?;
    let has_folders = !plan.spec.folders.is_empty();
    let folders = if has_folders { sources.folders(&hypervisor).await? } else { BTreeMap::new() };

    let ids = wanted_sources(&api.store.snapshot(), &plan.spec, &folders);
    let inspected = sources.inspect(&hypervisor, &ids).await?;
    Ok(Inspection { folders, sources: ids.into_iter().zip(inspected).collect() })
}

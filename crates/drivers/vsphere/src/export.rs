//! Reads a disk's flat file through the datastore's HTTP interface, which changes nothing there.

use async_trait::async_trait;
use bytes::Bytes as Chunk;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use novacron_driver::remote::RemoteExport;
use novacron_model::text::excerpt;
use novacron_model::{Error, Result};
use reqwest::header::COOKIE;

use crate::Vsphere;
use crate::create::Location;
use crate::objects::{DEVICES, VM, disks};
use crate::soap::transport_error;
use crate::xml::Element;

const OVA_HINT: &str = "export the VM as an OVA with vSphere's tools, and import that file";

#[async_trait]
impl RemoteExport for Vsphere {
    async fn read_disk(&self, id: &str, disk: usize) -> Result<BoxStream<'static, Result<Chunk>>> {
        let client = &self.client;
        let vm = client.get(VM, id, &[DEVICES, "runtime.host", "runtime.powerState"]).await?;
        if vm.text("runtime.powerState") != "poweredOff" {
            return Err(Error::conflict("the VM is not powered off, so its disks may change")
                .hint("shut it down first"));
        }
        let device = disks(vm.items(DEVICES)).get(disk).copied();
        let device = device.ok_or_else(|| Error::conflict(format!("the VM has no disk {disk}")))?;
        let (datastore, path) = flat_file(device)?;
        let size = device.number_at("capacityInKB").unwrap_or(0).saturating_mul(1024);
        let location = Location::of_host(client, vm.text("runtime.host")).await?;
        let mut url = client.url.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.clear().push("folder").extend(path.split('/'));
        }
        url.query_pairs_mut()
            .append_pair("dcPath", &location.datacenter_path)
            .append_pair("dsName", datastore);
        let request = client.http.get(url).header(COOKIE, client.session().await?.cookie.as_str());
        let response = request.send().await.map_err(transport_error)?;
        let (status, length) = (response.status(), response.content_length());
        if status != reqwest::StatusCode::OK {
            let message = format!("the download of \"{}\" returned {status}", excerpt(&path));
            return Err(Error::conflict(message).hint(OVA_HINT));
        }
        if let Some(length) = length.filter(|length| *length != size) {
            let message = format!("\"{}\" has {length} bytes instead of {size}", excerpt(&path));
            return Err(Error::conflict(message).hint(OVA_HINT));
        }
        Ok(response.bytes_stream().map_err(transport_error).boxed())
    }
}

/// The datastore and the path of the file that holds a disk's whole content.
fn flat_file(disk: &Element) -> Result<(&str, String)> {
    let name = disk.text_at("backing.fileName");
    let refused = |reason: &str| Error::conflict(format!("disk \"{}\" {reason}", excerpt(name)));
    if disk.at("backing.parent").is_some() {
        return Err(refused("is based on a snapshot").hint("delete the VM's snapshots first"));
    }
    let is_flat = disk.at("backing").is_some_and(|it| it.class == "VirtualDiskFlatVer2BackingInfo")
        && disk.at("backing.keyId").is_none();
    let parts = name.strip_prefix('[').and_then(|rest| rest.split_once("] ")).filter(|_| is_flat);
    let file = parts.and_then(|(datastore, path)| Some((datastore, path.strip_suffix(".vmdk")?)));
    let (datastore, stem) =
        file.ok_or_else(|| refused("is not an unencrypted flat file").hint(OVA_HINT))?;
    Ok((datastore, format!("{stem}-flat.vmdk")))
}

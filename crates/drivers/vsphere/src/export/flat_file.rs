//! Reads ranges of a disk's flat file from its datastore, and asks which ranges have changed.

use std::ops::Range;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use bytes::{Bytes as Chunk, BytesMut};
use novacron_driver::remote::RemoteDisk;
use novacron_model::text::excerpt;
use novacron_model::{Code, Error, Result};
use reqwest::header::CONTENT_RANGE;
use reqwest::{StatusCode, Url};

use super::datastore::{FIRST_BYTE, LOCKED, OVA_HINT, file_url, request, status_error};
use super::host_file::HostFile;
use super::source::{change_id, devices, split_path};
use crate::create::Location;
use crate::objects::{VM, disk_size};
use crate::snapshots::SNAPSHOT;
use crate::soap::{Client, transport_error};
use crate::xml::{reference, tag};

/// The change ID that stands for a disk that was never written.
const ALLOCATED: &str = "*";

pub(super) struct FlatFile<'a> {
    client: &'a Client,
    /// The arguments of `QueryChangedDiskAreas` that name the disk.
    disk: String,
    url: Url,
    on_host: Option<HostFile>,
    path: String,
    size: u64,
    change_id: Option<String>,
}

impl<'a> FlatFile<'a> {
    /// Opens the disk as it was at the snapshot with this ID, or else as it is.
    pub async fn open(
        client: &'a Client,
        id: &str,
        snapshot: Option<String>,
        key: &str,
    ) -> Result<Self> {
        let owner = snapshot.as_deref().map_or((VM, id), |snapshot| (SNAPSHOT, snapshot));
        let config = client.get(owner.0, owner.1, &["config"]).await?.values.remove("config");
        let config = config.unwrap_or_default();
        let device = devices(&config).iter().find(|device| device.text_at("key") == key);
        let device =
            device.ok_or_else(|| Error::conflict("a disk of the source has been removed"))?;

        let name = device.text_at("backing.fileName");
        let refused =
            |reason: &str| Error::conflict(format!("disk \"{}\" {reason}", excerpt(name)));
        if device.at("backing.parent").is_some() {
            return Err(refused("is based on a snapshot").hint("delete the VM's snapshots first"));
        }
        let file =
            split_path(name).and_then(|(store, path)| Some((store, path.strip_suffix(".vmdk")?)));
        let (datastore, stem) = file.ok_or_else(|| refused("is not a flat file").hint(OVA_HINT))?;
        let path = format!("{stem}-flat.vmdk");

        let host = client.get(VM, id, &["runtime.host"]).await?;
        let location = Location::of_host(client, host.text("runtime.host")).await?;
        let url = file_url(&client.url, Some(&location.datacenter_path), datastore, &path);
        let on_host = HostFile::locate(client, host.text("runtime.host"), datastore, &path).await?;

        let snapshot = snapshot.map(|snapshot| reference("snapshot", SNAPSHOT, &snapshot));
        let disk =
            [reference("_this", VM, id), snapshot.unwrap_or_default(), tag("deviceKey", key)];
        let size = disk_size(device).0;
        let change_id = change_id(device);
        Ok(Self { client, disk: disk.concat(), url, on_host, path, size, change_id })
    }

    /// The byte ranges that have changed since a change ID, read page by page.
    /// `None` if the hypervisor cannot answer for this change ID.
    async fn query(&self, since: &str) -> Result<Option<Vec<Range<u64>>>> {
        let mut ranges = Vec::new();
        let mut offset = 0;
        while offset < self.size {
            let arguments = [self.disk.clone(), tag("startOffset", offset), tag("changeId", since)];
            let response =
                match self.client.call("QueryChangedDiskAreas", &arguments.concat()).await {
                    Err(error) if matches!(error.code, Code::Conflict | Code::Unsupported) => {
                        return Ok(None);
                    }
                    response => response?,
                };

            let invalid = || Error::conflict("the hypervisor reports invalid changed areas");
            let page = response.at("returnval").ok_or_else(invalid)?;
            for area in page.named("changedArea") {
                let (start, length) =
                    area.number_at("start").zip(area.number_at("length")).ok_or_else(invalid)?;
                ranges.push(start.min(self.size)..start.saturating_add(length).min(self.size));
            }

            // A page that leaves a gap could hide changes, and one that does not advance would
            // repeat for ever.
            let covered = page.number_at("startOffset").zip(page.number_at("length"));
            let covered = covered.filter(|(start, _)| *start <= offset);
            let end = covered.map(|(start, length)| start.saturating_add(length));
            offset = end.filter(|end| *end > offset).ok_or_else(invalid)?;
        }
        Ok(Some(ranges))
    }

    async fn receive(&self, mut response: reqwest::Response, range: &Range<u64>) -> Result<Chunk> {
        self.check_response(&response, range)?;

        let length = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        let mut data = BytesMut::with_capacity(length);
        while data.len() <= length
            && let Some(chunk) = response.chunk().await.map_err(transport_error)?
        {
            data.extend_from_slice(&chunk);
        }

        if data.len() != length {
            return Err(Error::unavailable("the datastore sent a part of the wrong length"));
        }
        Ok(data.freeze())
    }

    fn check_response(&self, response: &reqwest::Response, range: &Range<u64>) -> Result<()> {
        let status = response.status();
        let file = excerpt(&self.path);
        if status != StatusCode::PARTIAL_CONTENT {
            return Err(status_error(&self.path, status));
        }

        let sent = response.headers().get(CONTENT_RANGE).and_then(|value| value.to_str().ok());
        let wanted = format!("bytes {}-{}/{}", range.start, range.end - 1, self.size);
        if sent != Some(&wanted) {
            let sent = excerpt(sent.unwrap_or_default());
            let message = format!("the datastore sent \"{sent}\" of \"{file}\" for \"{wanted}\"");
            return Err(Error::conflict(message).hint(OVA_HINT));
        }
        Ok(())
    }
}

#[async_trait]
impl RemoteDisk for FlatFile<'_> {
    fn size(&self) -> u64 {
        self.size
    }

    fn change_id(&self) -> Option<&str> {
        self.change_id.as_deref()
    }

    async fn allocated(&self) -> Result<Vec<Range<u64>>> {
        let reported = if self.change_id.is_some() { self.query(ALLOCATED).await? } else { None };
        Ok(reported.unwrap_or_else(|| std::iter::once(0..self.size).collect()))
    }

    async fn changed_since(&self, change_id: &str) -> Result<Option<Vec<Range<u64>>>> {
        // A change ID is `UUID/NUMBER`, and a reset of the tracking chooses another UUID.
        let history = |id: &str| id.rsplit_once('/').map(|(uuid, _)| uuid.to_owned());
        if self.change_id.as_deref().is_none_or(|own| history(own) != history(change_id)) {
            return Ok(None);
        }
        self.query(change_id).await
    }

    async fn is_locked(&self) -> Result<bool> {
        let response = request(self.client, &self.url, &FIRST_BYTE).await?;
        if response.status() == LOCKED {
            return Ok(true);
        }
        self.check_response(&response, &FIRST_BYTE)?;
        Ok(false)
    }

    async fn read(&self, range: Range<u64>) -> Result<Chunk> {
        if let Some(file) = &self.on_host
            && !self.client.relays_reads.load(Ordering::Relaxed)
        {
            if let Ok(response) = file.request(self.client, &range).await
                && let Ok(data) = self.receive(response, &range).await
            {
                return Ok(data);
            }
            // Hosts are often behind a firewall. An error of the file itself recurs below.
            self.client.relays_reads.store(true, Ordering::Relaxed);
        }

        let response = request(self.client, &self.url, &range).await?;
        self.receive(response, &range).await
    }
}

//! The API's interface to the node that runs a VM or holds an image.

use std::collections::BTreeSet;
use std::fs::File;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use novacron_model::backup::files::FileListing;
use novacron_model::compute::guest_access::{ExecItem, ExecStart, GuestListing};
use novacron_model::monitoring::metrics::Reading;
use novacron_model::network::balancer::LoadBalancer;
use novacron_model::network::balancer::traffic::{Traffic, TrafficQuery};
use novacron_model::request::{ExecRequest, ExecResult, LogSource};
use novacron_model::storage::catalogue::Catalogue;
use novacron_model::storage::image::Uploaded;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::task::Live;
use novacron_model::{Backup, FileMode, Image, Name, Node, Object, Result, Vm, Volume};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc::Receiver;
use tokio::sync::watch;
use uuid::Uuid;

/// A byte stream into a guest.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

pub type ByteStream = BoxStream<'static, Result<Bytes>>;

/// A file download.
pub struct Content {
    /// In bytes.
    pub size: u64,
    pub bytes: ByteStream,
}

#[async_trait]
pub trait Agents: Send + Sync + 'static {
    /// Opens the serial console, after replaying up to `replay` bytes of earlier output.
    async fn serial(&self, vm: &Object<Vm>, replay: u64) -> Result<Box<dyn Duplex>>;

    /// An RFB connection.
    async fn screen(&self, vm: &Object<Vm>) -> Result<Box<dyn Duplex>>;

    /// Presses key combinations on the guest's keyboard, each given as QEMU's key codes.
    async fn send_keys(&self, vm: &Object<Vm>, combinations: &[Vec<String>]) -> Result<()>;

    /// The last `tail` bytes of a log; with `follow`, also new output until the stream is dropped.
    async fn log(
        &self,
        vm: &Object<Vm>,
        source: LogSource,
        tail: u64,
        follow: bool,
    ) -> Result<ByteStream>;

    /// The log of a node's daemon since it started; see [`Agents::log`].
    async fn node_log(&self, node: &Object<Node>, tail: u64, follow: bool) -> Result<ByteStream>;

    /// The last `tail` bytes of the output of the node's latest update command.
    async fn update_log(&self, node: &Object<Node>, tail: u64) -> Result<Vec<u8>>;

    async fn exec(&self, vm: &Object<Vm>, exec: ExecRequest) -> Result<ExecResult>;

    /// Starts a program with streamed input and output. Dropping the result hangs up on it.
    async fn exec_stream(
        &self,
        vm: &Object<Vm>,
        program: ExecStart,
        stdin: Receiver<Vec<u8>>,
        signals: Receiver<u8>,
    ) -> Result<Receiver<ExecItem>>;

    /// Describes a path in the guest and, if asked, the entries of a directory.
    async fn list_directory(
        &self,
        vm: &Object<Vm>,
        path: &str,
        with_entries: bool,
    ) -> Result<GuestListing>;

    /// Creates a directory in the guest, unless it exists.
    async fn make_directory(&self, vm: &Object<Vm>, path: &str, mode: FileMode) -> Result<()>;

    /// Writes a file in the guest, and returns its resulting mode if the guest can report it.
    async fn push(
        &self,
        vm: &Object<Vm>,
        path: &str,
        mode: Option<FileMode>,
        content: ByteStream,
    ) -> Result<Option<FileMode>>;

    /// The mode of a file in the guest, if the guest can report it.
    async fn file_mode(&self, vm: &Object<Vm>, path: &str) -> Result<Option<FileMode>>;

    async fn pull(&self, vm: &Object<Vm>, path: &str) -> Result<ByteStream>;

    /// Exports a volume, or one of its snapshots, as one file.
    async fn export_volume(
        &self,
        volume: &Object<Volume>,
        snapshot: Option<&str>,
        into: DiskFormat,
    ) -> Result<Content>;

    /// Lists a directory inside a backup. Any node can.
    async fn list_backup_files(
        &self,
        backup: &Object<Backup>,
        path: &[String],
    ) -> Result<FileListing>;

    /// Also returns whether the content is the tar archive of a directory.
    async fn download_backup_file(
        &self,
        backup: &Object<Backup>,
        path: &[String],
    ) -> Result<(Content, bool)>;

    /// Exports a VM, or one of its snapshots, as a bundle that can be imported.
    async fn export_vm(&self, vm: &Object<Vm>, snapshot: Option<&str>) -> Result<Content>;

    /// Receives the content of an image whose source is `upload`. Returns once all bytes have
    /// arrived; the import continues as the image's task.
    async fn upload(
        &self,
        image: &Object<Image>,
        length: Option<u64>,
        content: ByteStream,
    ) -> Result<()>;

    /// Imports an image from a file that a local client has opened. Returns once the import has
    /// ended; the image's task reports the result.
    async fn upload_file(&self, image: &Object<Image>, file: File) -> Result<()>;

    /// Receives the part at `offset` of an upload of `total` bytes. Received data is kept if the
    /// connection breaks.
    async fn upload_part(
        &self,
        image: &Object<Image>,
        offset: u64,
        total: u64,
        content: ByteStream,
    ) -> Result<Uploaded>;

    /// The progress of an image's upload.
    async fn uploaded(&self, image: &Object<Image>) -> Result<Uploaded>;

    /// The live traffic of a load balancer on this node.
    async fn traffic(&self, _: &Object<LoadBalancer>, _query: TrafficQuery) -> Result<Traffic> {
        Err(novacron_model::Error::conflict("this server runs no load balancers"))
    }

    /// The images that can be imported by name.
    async fn catalogue(&self) -> Result<Catalogue>;

    /// The latest metrics of these VMs, in the same order. Empty for a VM whose node is
    /// unreachable.
    async fn vm_readings(&self, vms: &[Object<Vm>]) -> Vec<Reading>;

    async fn node_readings(&self, nodes: &[Object<Node>]) -> Vec<Reading>;

    /// Progress of the running operation on the object with this uid.
    fn live(&self, target: Uuid) -> Option<Live>;

    /// Like [`Agents::live`], for an operation on `node`. Progress from a remote node is available
    /// shortly after the first call.
    fn live_on(&self, _node: &Name, target: Uuid) -> Option<Live> {
        self.live(target)
    }

    /// Incremented whenever any progress changes.
    fn live_changes(&self) -> watch::Receiver<u64>;

    /// The UIDs of the VMs whose guests are frozen on this node. Without a lease, it cannot store
    /// that.
    fn frozen_guests(&self) -> BTreeSet<Uuid> {
        BTreeSet::new()
    }
}

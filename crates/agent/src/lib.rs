//! The node agent: reconciles the objects assigned to one node and reports what it observes.
//!
//! ```text
//!  store ──watch──▶ selection ──wake───▶ actors (one per VM, volume, image that needs work)
//!    ▲                                      │ observe, decide, report, act once, repeat
//!    └───────── status sections ◀───────────┤
//!                                           ▼
//!                               host: hypervisor, pools, cidata
//! ```
//!
//! The agent never decides the desired state; `control` does, through the store. Guests outlive the
//! agent, and a new agent on the same data directory adopts them. Guest access (serial consoles,
//! files, commands) goes through [`AgentHandle`] and bypasses the store.

mod actors;
mod assigned_watch;
mod assignments;
mod backup;
pub mod cluster;
pub mod compute;
pub mod config;
mod log_span;
mod monitoring;
mod network;
mod node;
mod progress;
mod report;
mod site;
pub mod storage;
mod trace;

use std::fs::File;
use std::sync::Arc;

use novacron_model::backup::files::FileListing;
use novacron_model::site::report::StreamTarget;
use novacron_model::storage::image::Uploaded;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::task::Live;
use novacron_model::{Backup, Image, Name, Object, Result, Vm, Volume};
use novacron_store::Store;
use tokio::sync::watch;
use uuid::Uuid;

pub use cluster::rpc::frame;
pub use compute::access::Duplex;
pub use config::{
    AgentConfig, Cidata, CidataRequest, Clock, HostFacts, PeerClient, Secrets, SiteClient, Timing,
};
pub use log_span::object_path;
pub use network::balancer::proxies::ProxySettings;
pub use node::NODE_SPAN;
pub use novacron_network::driver::SimulatedNetworks;
pub use storage::pool::{ByteStream, Content, Opening, Pool, Pools};

use node::Node;

/// Starts agents.
pub struct Agent;

impl Agent {
    /// Starts the node's agent immediately; must be called within a tokio runtime.
    pub fn start(config: AgentConfig, store: Arc<dyn Store>) -> AgentHandle {
        let node = Node::new(config, store);
        node.span().in_scope(|| tracing::info!("the agent has started"));

        node.spawn(assignments::run(node.clone()));
        node.spawn(assignments::forward_guest_events(node.clone()));
        node.spawn(cluster::host_report::run(node.clone()));
        node.spawn(cluster::conditions::run(node.clone()));
        node.spawn(compute::driver_probe::run(node.clone()));
        node.spawn(network::link_probe::run(node.clone()));
        node.spawn(cluster::host_command::run(node.clone()));
        node.spawn(cluster::stop_guests::watch_hold(node.clone()));
        node.spawn_on_this_runtime(cluster::lease::run(node.clone()));
        node.spawn_on_this_runtime(cluster::lease_pause::run(node.clone()));
        node.spawn_on_this_runtime(cluster::frozen_guests::run(node.clone()));
        node.spawn(monitoring::metrics::run(node.clone()));
        node.spawn(storage::replica::run(node.clone()));
        node.spawn(network::run(node.clone()));
        node.spawn(network::guard_ruleset(node.clone()));
        node.spawn(network::uplink::run(node.clone()));
        node.spawn(compute::vm::lost_snapshots::run(node.clone()));
        node.spawn(compute::affinity::run(node.clone()));
        network::balancer::start(&node);

        AgentHandle { node }
    }
}

/// A running agent. Dropping the handle does not stop it.
#[derive(Clone)]
pub struct AgentHandle {
    node: Arc<Node>,
}

impl AgentHandle {
    /// Stops the agent after its current work. Guests keep running.
    pub async fn shutdown(&self) {
        self.node.shut_down().await;
    }

    /// Stops the agent immediately, as a crash would. Guests keep running.
    pub async fn kill(&self) {
        self.node.kill().await;
    }

    /// Name of its node.
    pub fn node(&self) -> &str {
        self.node.name()
    }

    /// Handles a connection that another node opened through [`PeerClient`]. `from` must be that
    /// node's authenticated name.
    pub fn accept_peer(&self, from: Name, connection: Box<dyn Duplex>) {
        self.node.spawn(cluster::rpc::handle_connection(self.node.clone(), from, connection));
    }

    /// Passes a connection from a site's source to the node of its standby. The site must be
    /// authenticated.
    pub fn accept_site(&self, site_uid: Uuid, target: StreamTarget, connection: Box<dyn Duplex>) {
        self.node.spawn(site::streams::accept(self.node.clone(), site_uid, target, connection));
    }

    /// The ID of its host's current boot.
    pub fn boot_id(&self) -> &str {
        &self.node.config.host.boot_id
    }

    /// Whether both ends of a connection are in the subnet that this node trusts.
    pub fn trusts_network_of(&self, socket: &tokio::net::TcpStream) -> bool {
        let Some(subnet) = self.node.config.host.trusted_network else { return false };
        let mut ends = [socket.local_addr(), socket.peer_addr()].into_iter();
        ends.all(|end| end.is_ok_and(|end| subnet.contains(end.ip().to_canonical())))
    }

    /// Like [`Self::accept_peer`], for an unencrypted connection in a trusted network.
    pub fn accept_cleartext_peer(&self, from: Name, socket: tokio::net::TcpStream) {
        self.node.spawn(cluster::rpc::handle_cleartext(self.node.clone(), from, socket));
    }

    /// The progress of running work, by object uid.
    pub fn live(&self, target: Uuid) -> Option<Live> {
        self.node.progress.get(target)
    }

    /// The progress of work on another node; available shortly after the first call.
    pub fn live_on(&self, node: &Name, target: Uuid) -> Option<Live> {
        progress::remote::refresh(&self.node, node, target)
    }

    /// A counter that is incremented whenever any progress changes.
    pub fn live_changes(&self) -> watch::Receiver<u64> {
        self.node.progress.changes()
    }

    /// Receives the content of an image whose source is `upload`. Returns once all bytes have
    /// arrived, or earlier if the import fails.
    pub async fn upload(
        &self,
        image: &Object<Image>,
        length: Option<u64>,
        content: ByteStream,
    ) -> Result<()> {
        let node = self.node.clone();
        let image = image.clone();
        self.node
            .run(async move { storage::upload::whole(&node, &image, length, content).await })
            .await
    }

    /// Imports a file that a local client has opened as an image's content. Returns once the import
    /// has succeeded or failed.
    pub async fn upload_file(&self, image: &Object<Image>, file: File) -> Result<()> {
        let node = self.node.clone();
        let image = image.clone();
        self.node.run(async move { storage::upload::file(&node, &image, file).await }).await
    }

    /// Receives a part of an image's content, starting at `offset` of `total` bytes. Received bytes
    /// are kept if the connection breaks. The import continues once all bytes have arrived.
    pub async fn upload_part(
        &self,
        image: &Object<Image>,
        (offset, total): (u64, u64),
        content: ByteStream,
    ) -> Result<Uploaded> {
        let node = self.node.clone();
        let image = image.clone();
        let part = storage::pool::Part { offset, total, content };
        self.node.run(async move { storage::upload::part(&node, &image, part).await }).await
    }

    /// The progress of an image's upload.
    pub async fn uploaded(&self, image: &Object<Image>) -> Result<Uploaded> {
        let node = self.node.clone();
        let image = image.clone();
        self.node.run(async move { storage::upload::uploaded(&node, &image).await }).await
    }

    /// Exports a volume, or one of its snapshots, as one file. The file is fully staged when this
    /// returns.
    pub async fn export_volume(
        &self,
        volume: &Object<Volume>,
        snapshot: Option<&str>,
        into: DiskFormat,
    ) -> Result<Content> {
        let node = self.node.clone();
        let volume = volume.clone();
        let snapshot = snapshot.map(str::to_owned);
        let export =
            async move { storage::export::volume(&node, &volume, snapshot.as_deref(), into).await };
        self.node.run(export).await
    }

    /// Lists a directory inside a backup.
    pub async fn list_backup_files(
        &self,
        backup: &Object<Backup>,
        path: &[String],
    ) -> Result<FileListing> {
        let node = self.node.clone();
        let backup = backup.clone();
        let path = path.to_vec();
        self.node.run(async move { crate::backup::files::list(&node, &backup, &path).await }).await
    }

    /// Reads a file or a directory from a backup. Also returns whether the content is the tar
    /// archive of a directory.
    pub async fn download_backup_file(
        &self,
        backup: &Object<Backup>,
        path: &[String],
    ) -> Result<(Content, bool)> {
        let node = self.node.clone();
        let backup = backup.clone();
        let path = path.to_vec();
        self.node
            .run(async move { crate::backup::files::download(&node, &backup, &path).await })
            .await
    }

    /// Exports a whole VM, or one of its snapshots, as a bundle that can be imported.
    pub async fn export_vm(&self, vm: &Object<Vm>, snapshot: Option<&str>) -> Result<Content> {
        let node = self.node.clone();
        let vm = vm.clone();
        let snapshot = snapshot.map(str::to_owned);
        self.node
            .run(async move { storage::export::vm::export(&node, &vm, snapshot.as_deref()).await })
            .await
    }

    /// The files of a ready image in one of this node's pools, for another node.
    pub async fn send_image(&self, pool: &str, image: Uuid) -> Result<ByteStream> {
        let node = self.node.clone();
        let pool = pool.to_owned();
        self.node
            .run(async move {
                let pool = node.pool(&node.store.snapshot(), &pool).await?;
                pool.require_images()?.send_image(image).await
            })
            .await
    }

    /// The number of objects that have an actor. Idle VMs have none.
    pub fn active_actors(&self) -> usize {
        self.node.actors.active_keys().len()
    }
}

//! Measures a member's clock, the disk of its store and its links, when the API asks for that.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Method, Response, StatusCode};
use novacron_base::task::spawn_blocking;
use novacron_cluster::route::{self, Callers, Route};
use novacron_cluster::{PeerCaller, PeerDirectory, clock};
use novacron_control::cluster::member::version;
use novacron_model::cluster::measurement::{
    LinkMeasurement, LinkNetwork, MemberMeasurements, SyncLatency,
};
use novacron_model::cluster::member::data_endpoint;
use novacron_model::{Error, Member, Name, Result, Time};
use novacron_raft::Peer;
use novacron_raft::transport::{Body, full, refuse, streamed};
use novacron_store::object;
use novacron_store::version::VALIDATIONS;
use rustix::net::sockopt;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::time::timeout;

const MEASURE_ROUTE: &str = "measure";
/// Serves the subpaths `time` and `data`, by which other members measure this one.
const PROBE_ROUTE: &str = "probe";

const MEASURE_TIMEOUT: Duration = Duration::from_secs(50);
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const CLOCK_SAMPLES: usize = 5;

const SYNC_SAMPLES: usize = 100;
/// A slow disk gets fewer samples.
const SYNC_TIME_MAX: Duration = Duration::from_secs(3);

/// The number of replicas that a member measures its links to. They are its successors by name, so
/// every replica is measured.
const MEASURED_PEERS: usize = 2;
/// Allows for two lost packets.
const LINK_TIMEOUT: Duration = Duration::from_secs(5);
const DOWNLOAD_TIME_MAX: Duration = Duration::from_secs(1);
const CHUNK_BYTES: usize = 256 << 10;
const CHUNK_COUNT: usize = 256;

/// Measures this member.
pub struct LocalMeasurer {
    pub node: Name,
    pub peers: Arc<PeerDirectory>,
    /// The directory of the store; a worker has none.
    pub store_dir: Option<PathBuf>,
}

impl LocalMeasurer {
    /// Measures any member, and compares its clock with this one's.
    pub async fn measure_member(&self, member: &str) -> Result<MemberMeasurements> {
        version::require(&self.peers.snapshot()?, VALIDATIONS, "a measurement")?;

        let measured = if member == self.node.as_str() {
            timeout(MEASURE_TIMEOUT, self.measure_self()).await
        } else {
            timeout(MEASURE_TIMEOUT, self.measure_other(member)).await
        };
        measured.map_err(|_| Error::unavailable(format!("node \"{member}\" is not responding")))?
    }

    async fn measure_other(&self, member: &str) -> Result<MemberMeasurements> {
        // The member is assumed to have read its clock halfway through the round trip, so the
        // fastest one is the most accurate.
        let time_path = format!("{}/time", route::path(PROBE_ROUTE));
        let mut samples = Vec::new();
        for _ in 0..CLOCK_SAMPLES {
            let sent_at = clock::now();
            let reported: Time = self.fetch(member, &time_path).await?;
            let received_at = clock::now();

            let offset_ms = reported.0.saturating_sub(sent_at.0.midpoint(received_at.0));
            samples.push((received_at.since(sent_at), offset_ms));
        }
        let (_, clock_offset_ms) = samples.into_iter().min().unwrap_or_default();

        let measured = self.fetch(member, &route::path(MEASURE_ROUTE)).await?;
        Ok(MemberMeasurements { clock_offset_ms, ..measured })
    }

    async fn fetch<T: DeserializeOwned>(&self, member: &str, path: &str) -> Result<T> {
        let failed = |error: &dyn std::fmt::Display| {
            Error::unavailable(format!("node \"{member}\" cannot be measured: {error}"))
        };

        let response = self.peers.request(member, Method::GET, path, full("")).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| failed(&error))?.to_bytes();
        if !status.is_success() {
            return Err(failed(&String::from_utf8_lossy(&body)));
        }
        novacron_model::json::from_bytes(&body).map_err(|error| failed(&error))
    }

    async fn measure_self(&self) -> Result<MemberMeasurements> {
        let mut measurements = MemberMeasurements::default();

        if let Some(dir) = self.store_dir.clone() {
            let joined = spawn_blocking(move || measure_sync(&dir)).await;
            let latency = joined.map_err(io::Error::other).flatten().map_err(|error| {
                Error::internal(format!("cannot write to the disk of the store: {error}"))
            })?;
            measurements.store_sync = Some(latency);
        }

        let state = self.peers.snapshot()?;
        let own = object::expect::<Member>(&state, None, self.node.as_str())?;
        let mut replicas = object::list::<Member>(&state, None);
        replicas.retain(|other| other.spec.replica && other.name() != own.name());
        let predecessors = replicas.partition_point(|other| other.name() < own.name());
        replicas.rotate_left(predecessors);

        for replica in replicas.iter().take(MEASURED_PEERS) {
            let mut addresses = vec![(LinkNetwork::Cluster, replica.spec.address.clone())];
            let data_address = data_endpoint(&own, replica);
            if data_address != replica.spec.address {
                addresses.push((LinkNetwork::Data, data_address));
            }

            for (network, address) in addresses {
                let peer = Peer { number: replica.spec.number, address };
                measurements.links.push(self.measure_link(replica.name(), network, &peer).await);
            }
        }
        Ok(measurements)
    }

    async fn measure_link(&self, name: &str, network: LinkNetwork, peer: &Peer) -> LinkMeasurement {
        let mut link = LinkMeasurement {
            peer: name.to_owned(),
            network,
            round_trip_us: None,
            mtu: None,
            bandwidth_mbps: None,
            error: None,
        };

        // A TCP handshake has only small packets, and so succeeds even if large ones are lost.
        let started = Instant::now();
        let connected = timeout(LINK_TIMEOUT, TcpStream::connect(&peer.address)).await;
        let stream = match connected.map_err(io::Error::from).flatten() {
            Ok(stream) => stream,
            Err(error) => return LinkMeasurement { error: Some(error.to_string()), ..link },
        };
        link.round_trip_us = Some(microseconds(started.elapsed()));
        link.mtu = sockopt::ip_mtu(&stream).or_else(|_| sockopt::ipv6_mtu(&stream)).ok();
        drop(stream);

        let downloaded = timeout(LINK_TIMEOUT, self.measure_bandwidth(peer)).await;
        match downloaded.map_err(io::Error::from).flatten() {
            Ok(mbps) => link.bandwidth_mbps = Some(mbps),
            Err(error) => link.error = Some(error.to_string()),
        }
        link
    }

    /// Returns Mbit/s. The download has its own connection, so a stall delays no other traffic.
    async fn measure_bandwidth(&self, peer: &Peer) -> io::Result<u64> {
        let path = format!("{}/data", route::path(PROBE_ROUTE));
        let download = self.peers.connections.download(peer, &path).await;
        let mut chunks = download.map_err(|error| io::Error::other(error.to_string()))?;

        let started = Instant::now();
        let mut bytes = 0;
        while started.elapsed() < DOWNLOAD_TIME_MAX
            && let Some(chunk) = chunks.next().await
        {
            bytes += chunk?.len() as u64;
        }
        Ok(bytes * 8 / microseconds(started.elapsed()).max(1))
    }
}

/// The file has no name, so a crash leaves nothing in the directory.
fn measure_sync(dir: &Path) -> io::Result<SyncLatency> {
    let mut file = tempfile::tempfile_in(dir)?;

    let deadline = Instant::now() + SYNC_TIME_MAX;
    let mut samples = Vec::new();
    while samples.is_empty() || (samples.len() < SYNC_SAMPLES && Instant::now() < deadline) {
        let started = Instant::now();
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        samples.push(microseconds(started.elapsed()));
    }

    samples.sort_unstable();
    Ok(SyncLatency { median_us: samples[samples.len() / 2], max_us: samples[samples.len() - 1] })
}

fn microseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[async_trait]
impl Route for LocalMeasurer {
    fn name(&self) -> &'static str {
        MEASURE_ROUTE
    }

    fn method(&self) -> Method {
        Method::GET
    }

    fn callers(&self) -> Callers {
        Callers::Replicas
    }

    async fn handle(&self, _: PeerCaller, _: &str, _: Incoming) -> Response<Body> {
        match self.measure_self().await {
            Ok(measured) => Response::new(full(serde_json::to_vec(&measured).unwrap_or_default())),
            Err(error) => refuse(StatusCode::INTERNAL_SERVER_ERROR, error.message),
        }
    }
}

/// Answers the probes of other members.
pub struct ProbeRoute;

#[async_trait]
impl Route for ProbeRoute {
    fn name(&self) -> &'static str {
        PROBE_ROUTE
    }

    fn method(&self) -> Method {
        Method::GET
    }

    fn callers(&self) -> Callers {
        Callers::Members
    }

    async fn handle(&self, _: PeerCaller, subpath: &str, _: Incoming) -> Response<Body> {
        match subpath {
            "time" => Response::new(full(serde_json::to_vec(&clock::now()).unwrap_or_default())),
            "data" => {
                let chunks = futures::stream::repeat(Bytes::from(vec![0; CHUNK_BYTES]));
                Response::new(streamed(chunks.take(CHUNK_COUNT).map(io::Result::Ok)))
            }
            _ => refuse(StatusCode::NOT_FOUND, "there is no such probe"),
        }
    }
}

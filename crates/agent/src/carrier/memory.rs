//! A guest's memory on its way between two hypervisors.
//!
//! ```text
//!  source                                                    target
//!  a line for news ── it has halted, its serial history ──▶ the VM's actor is woken
//!                  ── all has gone, and what that took ───▶
//!  a pipe for each of the hypervisor's streams ◀──────────▶ the process that waits
//! ```
//!
//! Pipes end with that line, which notices a node that has gone silent. In a pre-copy this ends the process there, and
//! the guest goes on here. In a post-copy both wait, and the source calls again for as long as it serves.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, future, stream};
use novacron_host::hypervisor::{
    Duplex as GuestStream, Migration as Power, Sending, Streams, Transfer, TransferState,
};
use novacron_host::{Handle, Hypervisor};
use novacron_model::vm::{Migration, Passage};
use novacron_model::{Code, Error, Name, Result};
use novacron_store::Key;
use tokio::io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::disks::{Mirrors, millis};
use super::{Cargo, Carriage, Heard, Order, PIECE, Way, answer, awaited, waiting};
use crate::access::Duplex;
use crate::call::frame::{read_frame, read_json, write_frame, write_json};
use crate::node::Node;

/// Of what a guest has printed, this much goes along.
const HISTORY: u64 = 1 << 20;
/// Between two looks at a transfer, and between two calls for a post-copy.
const LOOK: Duration = Duration::from_millis(250);
/// A post-copy of which nothing goes for so long gets another stream.
const STALL: Duration = Duration::from_secs(15);
/// A target that takes none for so long has given up, or is gone.
const SERVE_PATIENCE: Duration = Duration::from_mins(2);
/// Streams end a moment before their transfer does.
const LOOK_SOON: Duration = Duration::from_millis(1);

/// Brings a guest to the target, its disks first, until all is there or something breaks. `seeded`: what its
/// snapshots have taken.
pub(crate) fn carry_out(
    node: &Node,
    family: &Key,
    migration: &Migration,
    (handle, sending): (Handle, Sending),
    disks: Vec<(Uuid, PathBuf)>,
    seeded: Passage,
) {
    let source = Source::begin(node, family, migration, handle);
    node.spawn(async move {
        source.carriage.bring(source.way.task, source.bring(&sending, &disks, seeded)).await;
    });
}

/// Brings the rest of a post-copy whose stream has broken. Ends with [`Code::Timeout`] if it calls in vain.
pub(crate) fn serve(node: &Node, family: &Key, migration: &Migration, handle: Handle) {
    let source = Source::begin(node, family, migration, handle);
    node.spawn(async move { source.carriage.bring(source.way.task, source.serve()).await });
}

struct Source {
    carriage: Carriage,
    hypervisor: Arc<dyn Hypervisor>,
    way: Way,
    handle: Handle,
    /// A stream has ended.
    closed: Notify,
}

/// What connects the two hypervisors, until it is dropped.
struct Link {
    news: Box<dyn Duplex>,
    streams: Streams,
}

impl Source {
    fn begin(node: &Node, family: &Key, migration: &Migration, handle: Handle) -> Self {
        let carriage = Carriage::begin(node, handle.uid, family);
        let (hypervisor, way) = (node.config.hypervisor.clone(), Way::of(node, family, migration));
        Self { carriage, hypervisor, way, handle, closed: Notify::new() }
    }

    async fn bring(
        &self,
        sending: &Sending,
        disks: &[(Uuid, PathBuf)],
        seeded: Passage,
    ) -> Result<Passage> {
        let power = power(&*self.hypervisor)?;
        let mut mirrors = Mirrors::begin();
        for (disk, path) in disks {
            let there = self.way.ask(Cargo::Disk(*disk)).await?;
            mirrors.add(power.mirror(&self.handle, sending.id, path).await?, there).await?;
        }
        let before = mirrors.alike(&*self.hypervisor, &self.handle).await?.after(seeded);
        let rest = async {
            let news = self.way.ask(Cargo::Guest).await?;
            let link = Link { news, streams: power.send(&self.handle, sending).await? };
            self.carry(link, before, HISTORY).await
        };
        mirrors.beside(rest).await
    }

    async fn serve(&self) -> Result<Passage> {
        let begun = Instant::now();
        loop {
            sleep(LOOK).await;
            match self.link_again().await {
                // The target may have its history already.
                Ok(link) => return self.carry(link, Passage::default(), 0).await,
                Err(error) if begun.elapsed() > SERVE_PATIENCE => {
                    return Err(Error::new(Code::Timeout, error.message));
                }
                Err(error) => tracing::debug!(vm = %self.way.family, %error, "nobody is served"),
            }
            if !matches!(self.transfer().await?.state, TransferState::PostCopy { .. }) {
                return Err(broken("its post-copy is over"));
            }
        }
    }

    async fn link_again(&self) -> Result<Link> {
        let news = self.way.ask(Cargo::Rest).await?;
        Ok(Link { news, streams: power(&*self.hypervisor)?.send_again(&self.handle).await? })
    }

    async fn carry(&self, link: Link, before: Passage, history: u64) -> Result<Passage> {
        tokio::select! {
            passage = self.follow(link.news, before, history) => passage,
            error = self.pipe(link.streams) => Err(error),
        }
    }

    /// One pipe after the other, for their order counts; a task for each, so that each is encrypted on another CPU.
    async fn pipe(&self, streams: Streams) -> Error {
        let (mut streams, mut pipes) = (streams.chain(stream::pending()), JoinSet::new());
        loop {
            tokio::select! {
                Some(stream) = streams.next() => match self.way.ask(Cargo::Memory).await {
                    Ok(pipe) => drop(pipes.spawn(relay(stream, pipe))),
                    Err(error) => return error,
                },
                Some(_) = pipes.join_next() => self.closed.notify_one(),
            }
        }
    }

    /// Tells the target how far the guest is, until that has all. `before`: what its disks have taken.
    async fn follow(
        &self,
        mut news: Box<dyn Duplex>,
        before: Passage,
        history: u64,
    ) -> Result<Passage> {
        let mut transfer = self.beyond(&mut news, TransferState::Active).await?;
        transfer.passage.downtime_ms =
            transfer.passage.downtime_ms.max(self.halted().map_or(0, millis));
        write_json(&mut news, &transfer.passage.after(before)).await.map_err(broken)?;
        let history = match self.hypervisor.serial() {
            Some(serial) => serial.tail(self.handle.uid, history).await.unwrap_or_default(),
            None => Vec::new(),
        };
        write_frame(&mut news, &history).await.map_err(broken)?;
        while transfer.state != TransferState::Done {
            transfer = self.beyond(&mut news, transfer.state).await?;
        }
        let passage = transfer.passage.after(before);
        write_json(&mut news, &passage).await.map_err(broken)?;
        news.shutdown().await.map_err(broken)?;
        // The other side closes when it has read all, one way or another.
        let _ = news.read_u8().await;
        Ok(passage)
    }

    /// Waits until the transfer has come further than this.
    async fn beyond(&self, news: &mut Box<dyn Duplex>, state: TransferState) -> Result<Transfer> {
        let uid = self.handle.uid;
        let mut events = self.hypervisor.events().filter(|event| future::ready(event.uid == uid));
        let (mut pause, mut sent, mut moved) = (LOOK, None, Instant::now());
        loop {
            let transfer = self.transfer().await?;
            if sent.replace(transfer.passage.bytes) != Some(transfer.passage.bytes) {
                moved = Instant::now();
            }
            match &transfer.state {
                TransferState::Failed(why) => return Err(broken(why)),
                TransferState::PostCopy { broken: true } => return Err(broken("its stream broke")),
                now if *now != state => return Ok(transfer),
                TransferState::Active if self.halted().is_none() => {}
                _ if moved.elapsed() > STALL => return Err(broken("its stream stands still")),
                _ => {}
            }
            tokio::select! {
                _ = news.read_u8() => return Err(broken("the line broke")),
                () = self.closed.notified() => pause = LOOK_SOON,
                Some(_) = events.next() => {}
                () = sleep(pause) => pause = (pause * 2).min(LOOK),
            }
        }
    }

    /// When this daemon has halted the guest for its post-copy.
    fn halted(&self) -> Option<Instant> {
        self.carriage.carriers.lock().get(&self.handle.uid)?.halted
    }

    async fn transfer(&self) -> Result<Transfer> {
        let observed = self.hypervisor.observe(&self.handle).await?;
        observed.transfer.ok_or_else(|| broken("its process has ended"))
    }
}

/// Has the process listen that waits for a guest, and follows the news of that.
pub(super) async fn hear(
    node: &Node,
    from: &Name,
    order: &Order,
    mut news: Box<dyn Duplex>,
) -> io::Result<()> {
    let Some(carriage) = answer(&mut news, listen(node, from, order)).await? else { return Ok(()) };
    let follow = async {
        let halted = read_json(&mut news).await?;
        let heard = Heard { task: order.task, passage: halted, at: Instant::now() };
        carriage.hear(heard);
        let history = read_frame(&mut news).await?;
        if let Some(serial) = node.config.hypervisor.serial().filter(|_| !history.is_empty())
            && let Err(error) = serial.recall(carriage.vm, &history).await
        {
            tracing::warn!(vm = %order.vm, %error, "what the guest has printed is lost");
        }
        let passage = Passage { downtime_ms: halted.downtime_ms, ..read_json(&mut news).await? };
        carriage.hear(Heard { passage, ..heard });
        Ok(())
    };
    carriage.stop.run_until_cancelled(follow).await.unwrap_or(Ok(()))
}

async fn listen(node: &Node, from: &Name, order: &Order) -> Result<Carriage> {
    let (vm, hypervisor) = (awaited(node, from, order).await?, &*node.config.hypervisor);
    let handle = waiting(node, &vm).await?;
    if let Cargo::Rest = order.cargo {
        // The source may be the first to know that the former line is over.
        node.carriers.stop(handle.uid).await;
        hypervisor.post_copy().ok_or_else(unable)?.receive_again(&handle).await?;
    } else {
        let method = vm.status.migration.map(|migration| migration.method);
        power(hypervisor)?.receive(&handle, method.unwrap_or_default()).await?;
    }
    Ok(Carriage::begin(node, handle.uid, &order.vm))
}

/// Leads a stream into the process that listens, for as long as news of its guest are followed.
pub(super) async fn take(
    node: &Node,
    from: &Name,
    order: &Order,
    mut pipe: Box<dyn Duplex>,
) -> io::Result<()> {
    let admit = async {
        let handle = waiting(node, &awaited(node, from, order).await?).await?;
        let stop = node.carriers.lock().get(&handle.uid).map(|carried| carried.stop.clone());
        let stop = stop.ok_or_else(|| broken("the line broke"))?;
        Ok((stop, power(&*node.config.hypervisor)?.inlet(&handle).await?))
    };
    if let Some((stop, stream)) = answer(&mut pipe, admit).await? {
        stop.run_until_cancelled(relay(stream, pipe)).await;
    }
    Ok(())
}

/// Each way to its own end: a hypervisor's last word may follow a write that it has not taken.
async fn relay(stream: Box<dyn GuestStream>, pipe: Box<dyn Duplex>) {
    let ((from_stream, to_stream), (from_pipe, to_pipe)) = (io::split(stream), io::split(pipe));
    tokio::join!(pass(from_stream, to_pipe), pass(from_pipe, to_stream));
}

/// How it has ended, both hypervisors know.
async fn pass(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
    let mut piece = vec![0; PIECE];
    while let Ok(read @ 1..) = from.read(&mut piece).await {
        if to.write_all(&piece[..read]).await.is_err() || to.flush().await.is_err() {
            return;
        }
    }
    let _ = to.shutdown().await;
}

fn power(hypervisor: &dyn Hypervisor) -> Result<&dyn Power> {
    hypervisor.migration().ok_or_else(unable)
}

fn unable() -> Error {
    Error::unsupported("this node's driver moves no guests so")
}

fn broken(why: impl std::fmt::Display) -> Error {
    Error::unavailable(format!("the guest was not brought over: {why}"))
}

//! `novacron volume move`

use clap::Args;
use novacron_model::Bytes;
use novacron_model::storage::volume;
use novacron_model::storage::volume_move::MoveRequest;

use super::volume::{DiskFormat, NOUN};
use crate::args::{WaitArgs, bandwidth, typed};
use crate::client::ApiRequest;
use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::session::Session;
use crate::task;

#[derive(Debug, Clone, Args)]
pub struct MoveArgs {
    /// Name of the volume
    #[arg(value_name = "VOLUME")]
    name: String,
    /// Target pool
    #[arg(long)]
    pool: String,
    /// Limit of the copy in bytes per second (100MiB); 0 for no limit
    #[arg(long, value_name = "SIZE", value_parser = bandwidth)]
    bandwidth: Option<Bytes>,
    /// Format in a directory pool [default: unchanged; qcow2 from an LVM or RBD pool]
    #[arg(long, value_enum)]
    format: Option<DiskFormat>,
    /// Convert a volume without snapshots to this qcow2 cluster size, 64KiB to 2MiB
    #[arg(long, value_name = "SIZE", value_parser = typed::<Bytes>)]
    cluster_size: Option<Bytes>,
    /// Move even if the next backup must then read the whole volume
    #[arg(long)]
    reset_change_tracking: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub(super) async fn move_to_pool(session: &Session, args: &MoveArgs) -> Result<()> {
    let mut body = Partial::<MoveRequest>::new();
    body.set(field!(pool), &args.pool);
    body.set(field!(reset_change_tracking), args.reset_change_tracking);
    body.set_some(field!(bandwidth), args.bandwidth.filter(|limit| limit.0 > 0));
    body.set_some(field!(format), args.format.map(volume::DiskFormat::from));
    body.set_some(field!(cluster_size), args.cluster_size);

    let path = NOUN.path(&session.project, &args.name);
    let response = session.client.call(ApiRequest::post(format!("{path}/move"), &body)).await?;
    let message = format!("{} moved to pool \"{}\"", NOUN.display_name(&args.name), args.pool);
    task::wait_and_report(session, response, &args.wait, &message, Some(path)).await
}

//! `novacron state …`: backup and restore of the cluster state. A restore runs without a daemon, so
//! the `novacron` binary handles it before dispatching to this crate.

use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use hyper::body::Incoming;
use novacron_model::Bytes;
use tokio::io::AsyncWriteExt;

use crate::client::ApiRequest;
use crate::client::body::next;
use crate::failure::{Failure, Result};
use crate::output;
use crate::session::Session;

#[derive(Debug, Clone, Subcommand)]
pub enum StateCommand {
    /// Back up the cluster state to a file, including the key that decrypts its secrets
    Backup {
        /// File to write, or - for stdout
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Restore a data directory from a backup; stop the daemon first
    Restore(RestoreArgs),
}

#[derive(Debug, Clone, Args)]
pub struct RestoreArgs {
    /// Backup file, written by `state backup` or by the daemon's daily backup
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Replace the existing state, which is moved aside and kept
    #[arg(long)]
    pub replace: bool,
    /// Server settings file (TOML)
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

pub async fn run(session: &Session, command: StateCommand) -> Result<()> {
    match command {
        StateCommand::Backup { file } => back_up(session, &file).await,
        StateCommand::Restore(_) => {
            Err(Failure::usage("this command needs the server binary and its data directory"))
        }
    }
}

async fn back_up(session: &Session, target: &Path) -> Result<()> {
    if let Some(size) = download(session, "/v1/system/backup", target).await? {
        output::note(format!(
            "state backed up to {} ({size}); it can decrypt every secret, so keep it safe",
            target.display()
        ));
    }
    Ok(())
}

/// Saves a response in a file that only this user can read, and returns its size; `None` for `-`.
pub(super) async fn download(
    session: &Session,
    path: &str,
    target: &Path,
) -> Result<Option<Bytes>> {
    let mut content = session.client.stream(ApiRequest::get(path)).await?;
    if target == Path::new("-") {
        while let Some(bytes) = next(&mut content).await? {
            output::bytes(&bytes)?;
        }
        return Ok(None);
    }

    let mut part = target.as_os_str().to_owned();
    part.push(format!(".{}.part", std::process::id()));
    let part = PathBuf::from(part);

    let written = write(&mut content, &part).await;
    let Ok(size) = written else {
        // A partial file is worse than none.
        let _ = tokio::fs::remove_file(&part).await;
        return written.map(|_| None);
    };

    tokio::fs::rename(&part, target).await?;
    Ok(Some(Bytes(size)))
}

async fn write(content: &mut Incoming, path: &Path) -> Result<u64> {
    let unwritable = |error: std::io::Error| {
        Failure::failed(format!("{} cannot be written: {error}", path.display()))
    };
    let mut options = std::fs::OpenOptions::new();
    let file = options.write(true).create_new(true).mode(0o600).open(path).map_err(unwritable)?;

    let mut file = tokio::fs::File::from_std(file);
    let mut size = 0;
    while let Some(bytes) = next(content).await? {
        file.write_all(&bytes).await.map_err(unwritable)?;
        size += bytes.len() as u64;
    }

    file.flush().await.map_err(unwritable)?;
    file.sync_all().await.map_err(unwritable)?;
    Ok(size)
}

//! `file push` and `file pull`: copy files and directories into and out of a guest, as `scp` does.

mod guest_path;
mod pull;
mod push;

use std::path::PathBuf;

use clap::Subcommand;
use http::HeaderMap;
use novacron_model::FileMode;
use novacron_model::compute::file_mode::FILE_MODE_HEADER;

use super::boot_wait::BootWaitArgs;
use crate::failure::{FAILED, Failure, NOT_FOUND, Result, USAGE};
use crate::output;
use crate::session::Session;
use crate::signals::Signals;
use guest_path::GuestPath;

/// The deepest directory level that is copied.
const DEPTH_MAX: usize = 100;

#[derive(Debug, Clone, Subcommand)]
pub enum FileCommand {
    /// Copy local files into the guest, keeping their mode
    Push {
        /// Local files, or - for stdin
        #[arg(required = true)]
        source: Vec<PathBuf>,
        /// File or directory in the guest; a relative path starts at /root
        #[arg(value_name = "VM:PATH", value_parser = GuestPath::parse)]
        target: GuestPath,
        /// Permission bits of files in octal [default: those of the local file; 644 for a new file
        /// from stdin]
        #[arg(long)]
        mode: Option<FileMode>,
        /// Copy directories with their contents
        #[arg(short, long)]
        recursive: bool,
        #[command(flatten)]
        boot: BootWaitArgs,
    },
    /// Copy files from the guest, keeping their mode
    Pull {
        /// File in the guest; its name may contain * and ?
        #[arg(value_name = "VM:PATH", value_parser = GuestPath::parse)]
        source: GuestPath,
        /// More files in the guest, then the local file or directory, or - for stdout
        #[arg(default_value = ".")]
        target: Vec<PathBuf>,
        /// Copy directories with their contents
        #[arg(short, long)]
        recursive: bool,
        #[command(flatten)]
        boot: BootWaitArgs,
    },
}

pub async fn run(session: &Session, command: FileCommand) -> Result<()> {
    match command {
        FileCommand::Push { source, target, mode, recursive, boot } => {
            boot.agent(session, &target.vm, None).await?;
            push::push(session, &source, &target, mode, recursive).await
        }
        FileCommand::Pull { source, target, recursive, boot } => {
            boot.agent(session, &source.vm, None).await?;
            // A download catches signals, so they must also be handled between downloads.
            let mut signals = Signals::watch()?;
            tokio::select! {
                result = pull::pull(session, source, target, recursive) => result,
                number = signals.next() => Err(Failure::signalled(number)),
            }
        }
    }
}

/// The failures of single files, after which a copy continues.
#[derive(Default)]
struct Skipped {
    exit: Option<u8>,
}

impl Skipped {
    /// Prints a failure that concerns one file, and returns any other.
    fn record(&mut self, result: Result<()>) -> Result<()> {
        let Err(mut failure) = result else { return Ok(()) };
        // File names come from the guest and may contain terminal escape sequences.
        failure.message = failure.message.replace(char::is_control, "?");
        if !matches!(failure.exit, FAILED | USAGE | NOT_FOUND) {
            return Err(failure);
        }
        output::note(failure.to_string());
        self.exit.get_or_insert(failure.exit);
        Ok(())
    }

    fn finish(self) -> Result<()> {
        self.exit.map_or(Ok(()), |exit| Err(Failure::silent(exit)))
    }
}

fn needs_recursive(path: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{path} is a directory")).hint("use -r to copy it with its contents")
}

fn reported_mode(headers: &HeaderMap) -> Option<FileMode> {
    headers.get(FILE_MODE_HEADER)?.to_str().ok()?.parse().ok()
}

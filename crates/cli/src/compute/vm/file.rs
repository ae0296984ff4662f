//! `file push` and `file pull`: copy files into and out of a guest.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, Method};
use novacron_model::FileMode;
use novacron_model::compute::file_mode::FILE_MODE_HEADER;
use novacron_model::request::is_guest_path;

use super::NOUN;
use crate::client::ApiRequest;
use crate::client::body::{self, open};
use crate::client::path::query;
use crate::failure::Result;
use crate::session::Session;
use crate::{download, output};

#[derive(Debug, Clone, Subcommand)]
pub enum FileCommand {
    /// Copy a local file into the guest, keeping its mode
    Push {
        /// Local file, or - for stdin
        source: PathBuf,
        /// Destination in the guest
        #[arg(value_name = "VM:PATH", value_parser = guest_path)]
        target: GuestPath,
        /// Permission bits in octal [default: those of the local file; 644 for a new file from stdin]
        #[arg(long)]
        mode: Option<FileMode>,
    },
    /// Copy a file from the guest, keeping its mode
    Pull {
        /// File in the guest
        #[arg(value_name = "VM:PATH", value_parser = guest_path)]
        source: GuestPath,
        /// Local file or directory, or - for stdout
        #[arg(default_value = ".")]
        target: PathBuf,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestPath {
    vm: String,
    path: String,
}

impl GuestPath {
    /// Windows files have no Unix mode.
    fn has_mode(&self) -> bool {
        self.path.starts_with('/')
    }
}

fn guest_path(text: &str) -> Result<GuestPath, String> {
    match text.split_once(':') {
        Some((vm, path)) if !vm.is_empty() && is_guest_path(path) => {
            Ok(GuestPath { vm: vm.to_owned(), path: path.to_owned() })
        }
        _ => Err(r"write VM:PATH with an absolute path, such as web:/etc/hosts or win:C:\hosts"
            .to_owned()),
    }
}

pub async fn run(session: &Session, command: FileCommand) -> Result<()> {
    match command {
        FileCommand::Push { source, target, mode } => push(session, &source, &target, mode).await,
        FileCommand::Pull { source, target } => pull(session, &source, &target).await,
    }
}

async fn push(
    session: &Session,
    source: &Path,
    target: &GuestPath,
    mut mode: Option<FileMode>,
) -> Result<()> {
    let mut call = ApiRequest::new(Method::PUT, address(session, target))
        .header(CONTENT_TYPE, "application/octet-stream");
    if source == Path::new("-") {
        call = call.body(body::reading(tokio::io::stdin()));
    } else {
        let (file, length) = open(source).await?;
        mode = mode.or(Some(FileMode::from_bits(file.metadata().await?.mode())));
        call = call.header(CONTENT_LENGTH, length.to_string()).body(body::reading(file));
    }
    if let Some(mode) = mode {
        call = call.header(HeaderName::from_static(FILE_MODE_HEADER), mode.to_string());
    }
    let path = &target.path;
    match (reported_mode(session.client.send(call).await?.headers()), mode) {
        (None, _) if target.has_mode() => output::note(format!(
            "warning: the guest agent could not run chmod, or the node is too old for it; \
             if {path} is a new file, it has mode 666"
        )),
        (Some(actual), Some(wanted)) if actual != wanted => {
            output::note(format!("warning: {path} has mode {actual} instead of {wanted}"));
        }
        _ => {}
    }
    Ok(())
}

async fn pull(session: &Session, source: &GuestPath, target: &Path) -> Result<()> {
    let to_stdout = target == Path::new("-");
    let target = if to_stdout { target.to_owned() } else { destination(source, target) };
    let response = session.client.send(ApiRequest::get(address(session, source))).await?;
    let mode = reported_mode(response.headers());
    // A guest must not be able to leave a world-writable file on this machine.
    let local = mode.map_or(FileMode::PRIVATE, |mode| FileMode::from_bits(mode.bits() & !0o002));
    download::save_with_mode(response.into_body(), &target, local).await?;
    if mode.is_none() && source.has_mode() && !to_stdout {
        let (target, mode) = (target.display(), FileMode::PRIVATE);
        output::note(format!(
            "warning: the guest did not report the file's mode; {target} has mode {mode}"
        ));
    }
    Ok(())
}

fn reported_mode(headers: &HeaderMap) -> Option<FileMode> {
    headers.get(FILE_MODE_HEADER)?.to_str().ok()?.parse().ok()
}

fn destination(source: &GuestPath, target: &Path) -> PathBuf {
    if !target.is_dir() {
        return target.to_owned();
    }
    // In a path that begins with `/` a backslash is an ordinary character.
    let ends = if source.path.starts_with('/') { &['/'][..] } else { &['/', '\\'] };
    let name = source.path.trim_end_matches(ends).rsplit(ends).next().unwrap_or_default();
    target.join(name)
}

fn address(session: &Session, file: &GuestPath) -> String {
    NOUN.path(&session.project, &file.vm) + "/files" + &query([("path", file.path.as_str())])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_path_is_absolute() {
        let read = guest_path("web:/etc/a:b").unwrap();
        assert_eq!((read.vm.as_str(), read.path.as_str()), ("web", "/etc/a:b"));
        let read = guest_path(r"win:C:\Users\a b.txt").unwrap();
        assert_eq!((read.vm.as_str(), read.path.as_str()), ("win", r"C:\Users\a b.txt"));
        for bad in ["web", "web:", "web:etc", ":/etc", "/etc/a", r"C:\a", "win:C:a"] {
            assert!(guest_path(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_directory_takes_the_name_that_the_file_has() {
        let directory = tempfile::tempdir().unwrap();
        let source = guest_path("web:/etc/hosts").unwrap();
        assert_eq!(destination(&source, directory.path()), directory.path().join("hosts"));
        assert_eq!(destination(&source, Path::new("/x/y")), Path::new("/x/y"));
        for source in [r"win:C:\Users\b.txt", "win:C:/Users/b.txt", "win:C:/b.txt/"] {
            let source = guest_path(source).unwrap();
            assert_eq!(destination(&source, directory.path()), directory.path().join("b.txt"));
        }
        let source = guest_path(r"web:/tmp/a\b").unwrap();
        assert_eq!(destination(&source, directory.path()), directory.path().join(r"a\b"));
    }
}

//! Saves a streamed response to a file. The file gets its name only when it is complete, and an
//! interrupted download leaves nothing behind.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use hyper::body::{Body, Incoming};
use novacron_model::FileMode;
use tokio::io::AsyncWriteExt;

use crate::client::ApiRequest;
use crate::client::body::next;
use crate::failure::{Failure, Result};
use crate::output;
use crate::session::Session;
use crate::signals::Signals;
use crate::task::Progress;

/// Downloads a path of the API; `-` is stdout. With a title, progress is shown.
pub async fn save(
    session: &Session,
    path: String,
    target: &Path,
    title: Option<String>,
) -> Result<()> {
    until_signal(async {
        let mut progress = title.map(Progress::new);
        if let Some(progress) = &mut progress {
            progress.at("preparing", 0, 0);
        }
        let content = session.client.stream(ApiRequest::get(path)).await?;
        store(content, target, None, progress).await
    })
    .await
}

/// Saves a response body with the given mode. Until it is complete, only its owner can read it.
pub async fn save_with_mode(content: Incoming, target: &Path, mode: FileMode) -> Result<()> {
    until_signal(store(content, target, Some(mode), None)).await
}

async fn until_signal(download: impl Future<Output = Result<()>>) -> Result<()> {
    let mut signals = Signals::watch()?;
    tokio::select! {
        saved = download => saved,
        number = signals.next() => Err(Failure::signalled(number)),
    }
}

async fn store(
    mut content: Incoming,
    target: &Path,
    mode: Option<FileMode>,
    progress: Option<Progress>,
) -> Result<()> {
    if target == Path::new("-") {
        while let Some(bytes) = next(&mut content).await? {
            output::bytes(&bytes)?;
        }
        return Ok(());
    }
    let part = Part(part(target));
    write(&mut content, &part.0, mode, progress).await?;
    Ok(tokio::fs::rename(&part.0, target).await?)
}

/// Writes the body to a new file and syncs it. With a `mode`, the file is private until complete.
async fn write(
    content: &mut Incoming,
    path: &Path,
    mode: Option<FileMode>,
    mut progress: Option<Progress>,
) -> Result<()> {
    let unwritable = |error: std::io::Error| {
        Failure::failed(format!("{} cannot be written: {error}", path.display()))
    };
    let total = content.size_hint().exact().unwrap_or(0);

    // A leftover of a killed process with the same pid would keep its own mode.
    let _ = tokio::fs::remove_file(path).await;
    let mut options = tokio::fs::OpenOptions::new();
    options.write(true).create_new(true).mode(if mode.is_some() { 0o600 } else { 0o666 });
    let mut file = options.open(path).await.map_err(unwritable)?;

    let mut done = 0;
    while let Some(bytes) = next(content).await? {
        file.write_all(&bytes).await.map_err(unwritable)?;
        done += bytes.len() as u64;
        if let Some(progress) = &mut progress {
            progress.at("downloading", done, total);
        }
    }
    file.flush().await.map_err(unwritable)?;

    if let Some(mode) = mode
        && let Err(error) = file.set_permissions(Permissions::from_mode(mode.bits())).await
    {
        output::note(format!("warning: cannot set mode {mode} on the local file: {error}"));
    }
    file.sync_all().await.map_err(unwritable)
}

/// A temporary file that is removed unless it has been renamed.
struct Part(PathBuf);

impl Drop for Part {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

fn part(target: &Path) -> PathBuf {
    let mut name = target.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.part", std::process::id()));
    target.with_file_name(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_file_is_next_to_its_target_and_is_removed_on_drop() {
        assert!(part(Path::new("/x/y")).to_str().unwrap().starts_with("/x/y."));
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("half");
        let kept = Part(path.clone());
        std::fs::write(&path, "half").unwrap();
        drop(kept);
        assert!(!path.exists());
    }
}

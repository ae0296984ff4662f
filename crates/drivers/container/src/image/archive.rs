//! Reads an imported image, which is an OCI layout or the output of `docker save`, and writes the
//! archive for the engine. No name from an archive reaches the file system.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use novacron_model::Result;
use serde::Deserialize;
use tar::{EntryType, Header};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt, BufWriter};

use super::damaged;
use super::manifest::{self, DEPTH_MAX, DOCUMENT_MAX, Descriptor, Document, Parts};
use crate::io_error;

const ENTRIES_MAX: usize = 10_000;
const BLOCK: usize = 512;
const BUFFER_BYTES: usize = 1 << 20;

/// A tar file, with the offset and size of each file in it.
pub struct Archive {
    path: PathBuf,
    files: BTreeMap<String, (u64, u64)>,
}

/// An entry of the `manifest.json` that `docker save` writes.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Saved {
    config: String,
    layers: Vec<String>,
}

impl Archive {
    pub fn open(path: PathBuf) -> Result<Self> {
        let file = File::open(&path).map_err(io_error(&path))?;
        Ok(Self { files: list_files(file).map_err(damaged)?, path })
    }

    pub fn describe(&self) -> Result<Parts> {
        let (config, layers) = if self.files.contains_key("manifest.json") {
            let saved: Vec<Saved> = serde_json::from_slice(&self.read("manifest.json")?)
                .map_err(|_| damaged("its manifest.json is not that of `docker save`"))?;
            let Ok([saved]) = <[Saved; 1]>::try_from(saved) else {
                return Err(damaged("the archive must hold exactly one image"));
            };
            (self.read(&saved.config)?, saved.layers)
        } else {
            self.describe_layout()?
        };

        let descriptor = |digest: String| {
            self.find(&digest).map(|(_, size)| Descriptor { digest, size, platform: None })
        };
        let layers: Vec<_> = layers.into_iter().map(descriptor).collect::<Result<_>>()?;
        manifest::check_size(&layers).map(|()| (config, layers))
    }

    /// The configuration of an OCI layout, and the paths of its layers.
    fn describe_layout(&self) -> Result<(Vec<u8>, Vec<String>)> {
        let path = |blob: &Descriptor| format!("blobs/{}", blob.digest.replace(':', "/"));
        let mut name = "index.json".to_owned();
        for _ in 0..DEPTH_MAX {
            match manifest::parse(&self.read(&name)?)? {
                Document::Index(entry) => name = path(&entry),
                Document::Manifest { config, layers } => {
                    let bytes = self.read(&path(&config))?;
                    manifest::verify(&bytes, &config.digest)?;
                    return Ok((bytes, layers.iter().map(path).collect()));
                }
            }
        }

        Err(damaged("its indexes are nested too deeply"))
    }

    fn find(&self, name: &str) -> Result<(u64, u64)> {
        let shown: String = name.chars().take(100).collect();
        let found = self.files.get(name.trim_start_matches("./")).copied();
        found.ok_or_else(|| damaged(format!("the archive has no file {shown:?}")))
    }

    fn read(&self, name: &str) -> Result<Vec<u8>> {
        let (offset, size) = self.find(name)?;
        let length = usize::try_from(size).ok().filter(|_| size <= DOCUMENT_MAX);
        let mut bytes = vec![0; length.ok_or_else(|| damaged("a manifest is too large"))?];

        let file = File::open(&self.path).map_err(io_error(&self.path))?;
        file.read_exact_at(&mut bytes, offset).map_err(damaged)?;
        Ok(bytes)
    }

    /// The content of a file in the archive.
    pub fn reader(&self, name: &str) -> Result<io::Take<File>> {
        let (offset, size) = self.find(name)?;
        let mut file = File::open(&self.path).map_err(io_error(&self.path))?;
        file.seek(SeekFrom::Start(offset)).map_err(io_error(&self.path))?;
        Ok(Read::take(file, size))
    }

    pub async fn copy(&self, layer: &Descriptor, to: &mut ArchiveWriter) -> Result<()> {
        let (offset, size) = self.find(&layer.digest)?;
        let mut file = tokio::fs::File::open(&self.path).await.map_err(io_error(&self.path))?;
        file.seek(SeekFrom::Start(offset)).await.map_err(io_error(&self.path))?;

        let mut reader = tokio::io::BufReader::with_capacity(BUFFER_BYTES, file.take(size));
        let copied = tokio::io::copy_buf(&mut reader, &mut to.file).await;
        if copied.map_err(io_error(&to.path))? != size {
            return Err(damaged("the archive is cut short"));
        }
        Ok(())
    }
}

/// The offset and size of each file in a tar archive, by name. A link gets those of its target.
fn list_files(file: File) -> io::Result<BTreeMap<String, (u64, u64)>> {
    let text = |bytes: &[u8]| {
        String::from_utf8_lossy(bytes).trim_start_matches("../").trim_start_matches("./").to_owned()
    };

    let mut archive = tar::Archive::new(file);
    let mut files = BTreeMap::new();
    let mut links = vec![];
    // Raw entries keep a long name of any size out of memory; the names that matter are short.
    for entry in archive.entries_with_seek()?.raw(true).take(ENTRIES_MAX) {
        let entry = entry?;
        let header = entry.header();
        let name = text(&entry.header().path_bytes());
        match (header.entry_type(), header.link_name_bytes()) {
            (EntryType::Regular, _) => {
                files.insert(name, (entry.raw_file_position(), entry.size()));
            }
            // `docker save` stores a repeated layer as a link.
            (EntryType::Symlink | EntryType::Link, Some(to)) => links.push((name, text(&to))),
            _ => {}
        }
    }

    for (name, target) in links {
        if let Some(place) = files.get(&target).copied() {
            files.insert(name, place);
        }
    }
    Ok(files)
}

/// Writes a tar file from entries whose sizes are known in advance.
pub struct ArchiveWriter {
    path: PathBuf,
    file: BufWriter<tokio::fs::File>,
}

impl ArchiveWriter {
    pub async fn create(path: &Path) -> Result<Self> {
        let file = tokio::fs::File::create(path).await.map_err(io_error(path))?;
        Ok(Self { path: path.to_owned(), file: BufWriter::with_capacity(BUFFER_BYTES, file) })
    }

    pub async fn add(&mut self, name: &str, bytes: &[u8]) -> Result<()> {
        self.start_entry(name, bytes.len() as u64).await?;
        self.write(bytes).await?;
        self.end(bytes.len() as u64).await
    }

    pub async fn start_entry(&mut self, name: &str, size: u64) -> Result<()> {
        let mut header = Header::new_gnu();
        header.set_path(name).map_err(io_error(&self.path))?;
        header.set_entry_type(EntryType::Regular);
        header.set_size(size);
        header.set_mode(0o600);
        header.set_cksum();

        self.write(header.as_bytes()).await
    }

    pub async fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write_all(bytes).await.map_err(io_error(&self.path))
    }

    /// Pads an entry of this size to a whole block.
    pub async fn end(&mut self, size: u64) -> Result<()> {
        let padding = size.next_multiple_of(BLOCK as u64) - size;
        self.write(&[0; BLOCK][..usize::try_from(padding).unwrap_or_default()]).await
    }

    pub async fn finish(mut self) -> Result<()> {
        self.write(&[0; 2 * BLOCK]).await?;
        self.file.flush().await.map_err(io_error(&self.path))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::image::digest_of;

    async fn archive(dir: &Path, files: &[(String, String)]) -> Archive {
        let path = dir.join("image.tar");
        let mut writer = ArchiveWriter::create(&path).await.unwrap();
        for (name, text) in files {
            writer.add(name, text.as_bytes()).await.unwrap();
        }
        writer.finish().await.unwrap();
        Archive::open(path).unwrap()
    }

    #[tokio::test]
    async fn an_oci_layout_is_followed_to_its_layers() {
        let blob = |text: &str| {
            let digest = format!("sha256:{}", digest_of(text.as_bytes()));
            json!({"digest": digest, "size": text.len()})
        };
        let manifest = json!({"config": blob("{}"), "layers": [blob("layer")]}).to_string();
        let path = |text: &str| format!("blobs/sha256/{}", digest_of(text.as_bytes()));
        let mut files = ["{}", "layer", manifest.as_str()].map(|it| (path(it), it.into())).to_vec();
        files.push(("index.json".into(), json!({"manifests": [blob(&manifest)]}).to_string()));
        let dir = tempfile::tempdir().unwrap();
        let (config, layers) = archive(dir.path(), &files).await.describe().unwrap();
        assert_eq!((config, layers[0].size), (b"{}".to_vec(), 5));
    }

    #[tokio::test]
    async fn a_manifest_cannot_name_a_file_outside_the_archive() {
        let saved = json!([{"Config": "/etc/hostname", "Layers": []}]).to_string();
        let dir = tempfile::tempdir().unwrap();
        let archive = archive(dir.path(), &[("manifest.json".into(), saved)]).await;
        assert!(archive.describe().unwrap_err().message.contains("the archive has no file"));
    }
}

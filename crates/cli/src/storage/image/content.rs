//! The bytes that an upload sends: one file, or a descriptor and the files that it references,
//! framed as a tar archive without a temporary copy.

use std::io::{self, Cursor, SeekFrom};
use std::path::{Path, PathBuf};

use futures::{StreamExt, TryStreamExt, stream};
use novacron_model::storage::image::{ImageFormat, descriptor};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncSeekExt};
use tokio_util::io::{ReaderStream, StreamReader};

use crate::client::body;
use crate::failure::{Failure, Result};

const TAR_BLOCK: usize = 512;

pub type Reader = Box<dyn AsyncRead + Send + Unpin>;

#[derive(Debug)]
pub struct Content {
    segments: Vec<Segment>,
}

#[derive(Debug, Clone)]
enum Segment {
    Bytes(Vec<u8>),
    /// A file and its length when the upload began.
    File(PathBuf, u64),
}

impl Content {
    /// A raw disk, which references no other file whatever it contains.
    pub async fn open_raw(path: &Path) -> Result<Self> {
        let (_, length) = open_existing(path).await?;
        Ok(Self { segments: vec![Segment::File(path.to_owned(), length)] })
    }

    pub async fn open(path: &Path) -> Result<Self> {
        let (length, mut names) = inspect(path).await?;
        if names.is_empty() {
            return Ok(Self { segments: vec![Segment::File(path.to_owned(), length)] });
        }

        let mut content = Self { segments: Vec::new() };
        // The node recognizes a VMDK descriptor by its extension, and an OVF descriptor by content.
        content.append("(descriptor).vmdk", path, length)?;

        // The list grows, because a referenced file may be a descriptor too.
        let mut done = 0;
        while let Some(name) = names.get(done).cloned() {
            let mut candidates = descriptor::candidate_paths(&name).into_iter();
            let name = candidates
                .find(|candidate| path.with_file_name(candidate).exists())
                .unwrap_or(name);

            let sibling = path.with_file_name(&name);
            let (length, mut more) = inspect(&sibling).await.map_err(|failure| {
                failure.hint(format!("{} names this file; copy it there", path.display()))
            })?;
            check_inside_directory(path, &name)?;
            content.append(&name, &sibling, length)?;

            // The node refuses a descriptor in a subdirectory.
            more.retain(|other| !name.contains('/') && !names.contains(other));
            names.extend(more);
            done += 1;
        }

        // Two empty blocks end a tar archive.
        content.segments.push(Segment::Bytes(vec![0; 2 * TAR_BLOCK]));
        Ok(content)
    }

    /// Adds a file as a tar entry.
    fn append(&mut self, name: &str, path: &Path, length: u64) -> Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(length);
        header.set_mode(0o644);

        // Without data, the builder writes only the entry's headers.
        let mut builder = tar::Builder::new(Vec::new());
        builder.append_data(&mut header, name, io::empty())?;

        let padding = length.next_multiple_of(TAR_BLOCK as u64) - length;
        self.segments.extend([
            Segment::Bytes(builder.get_ref().clone()),
            Segment::File(path.to_owned(), length),
            Segment::Bytes(vec![0; usize::try_from(padding).unwrap_or(0)]),
        ]);
        Ok(())
    }

    /// The total length in bytes.
    pub fn length(&self) -> u64 {
        self.segments.iter().map(Segment::length).sum()
    }

    /// Opens the file, if the content is a single one.
    pub async fn single_file(&self) -> Result<Option<File>> {
        match self.segments.as_slice() {
            [Segment::File(path, length)] => reopen(path, *length).await.map(Some),
            _ => Ok(None),
        }
    }

    /// Reads the content from `offset` to its end. Files are opened one at a time.
    pub async fn read_from(&self, mut offset: u64) -> Result<Reader> {
        let mut rest = Vec::new();
        for segment in &self.segments {
            if let Segment::File(path, length) = segment {
                // An error in a request body would look like a broken connection.
                reopen(path, *length).await?;
            }
            if offset < segment.length() {
                rest.push((segment.clone(), offset));
            }
            offset = offset.saturating_sub(segment.length());
        }

        let readers = stream::iter(rest).then(|(segment, offset)| segment.read_from(offset));
        let chunks = readers.map_ok(|reader| ReaderStream::with_capacity(reader, 1 << 20));
        Ok(Box::new(StreamReader::new(chunks.try_flatten().boxed())))
    }
}

impl Segment {
    fn length(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::File(_, length) => *length,
        }
    }

    async fn read_from(self, offset: u64) -> io::Result<Reader> {
        match self {
            Self::Bytes(bytes) => {
                let mut cursor = Cursor::new(bytes);
                cursor.set_position(offset);
                Ok(Box::new(cursor))
            }
            Self::File(path, length) => {
                let mut file = File::open(path).await?;
                file.seek(SeekFrom::Start(offset)).await?;
                Ok(Box::new(file.take(length - offset)))
            }
        }
    }
}

async fn open_existing(path: &Path) -> Result<(File, u64)> {
    if matches!(path.try_exists(), Ok(false)) {
        return Err(no_such_file(path));
    }
    body::open(path).await
}

/// A file's length, and the files that it references if it is a descriptor.
async fn inspect(path: &Path) -> Result<(u64, Vec<String>)> {
    let (file, length) = open_existing(path).await?;

    let mut content = Vec::new();
    // The guest of a raw disk may have written anything to it.
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if ImageFormat::of_file_name(&name).is_none_or(|format| !format.is_raw()) {
        let is_small = length <= descriptor::BYTES_MAX;
        let limit = if is_small { length } else { descriptor::HEAD_BYTES };
        file.take(limit).read_to_end(&mut content).await?;
        if !is_small && !content.starts_with(b"KDMV") {
            content.clear();
        }
    }

    Ok((length, descriptor::referenced_files(&content)?))
}

/// A descriptor may have come in an archive, together with a link to any file of the user.
fn check_inside_directory(main: &Path, name: &str) -> Result<()> {
    let path = main.with_file_name(name);
    let expected = main.with_file_name(".").canonicalize()?.join(name);
    if path.canonicalize()?.parent() == expected.parent() {
        return Ok(());
    }
    Err(Failure::usage(format!("{} is a link to a file outside its directory", path.display()))
        .hint("the descriptor names this file; copy it there"))
}

pub fn no_such_file(path: &Path) -> Failure {
    Failure::usage(format!("{} cannot be read: no such file", path.display()))
}

async fn reopen(path: &Path, length: u64) -> Result<File> {
    let (file, now) = body::open(path).await?;
    if now == length {
        return Ok(file);
    }
    let message = format!("{} changed during the upload", path.display());
    Err(Failure::failed(message).hint("import it again"))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn bytes_from(content: &Content, offset: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        content.read_from(offset).await.unwrap().read_to_end(&mut bytes).await.unwrap();
        bytes
    }

    #[tokio::test]
    async fn a_descriptor_and_its_extents_become_a_resumable_archive() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.vmdk");
        let extent = "long name, é".repeat(10);
        std::fs::write(&path, format!("version=1\nRW 1 FLAT \"{extent}\" 0\n")).unwrap();
        assert!(Content::open(&path).await.unwrap_err().message.contains("no such file"));
        std::fs::write(dir.path().join(&extent), [7; 600]).unwrap();
        let content = Content::open(&path).await.unwrap();
        let whole = bytes_from(&content, 0).await;
        assert_eq!(whole.len() as u64, content.length());
        let mut archive = tar::Archive::new(whole.as_slice());
        let last = archive.entries().unwrap().nth(1).unwrap().unwrap();
        assert_eq!((&*last.path_bytes(), last.size()), (extent.as_bytes(), 600));
        for offset in [1, 512, 2600, whole.len()] {
            assert_eq!(bytes_from(&content, offset as u64).await, whole[offset..]);
        }
    }

    #[tokio::test]
    async fn an_extent_that_links_to_another_directory_is_not_uploaded() {
        let dir = tempfile::tempdir().unwrap();
        let outside = tempfile::NamedTempFile::new().unwrap();
        let path = dir.path().join("a.vmdk");
        std::fs::write(&path, "version=1\nRW 1 FLAT \"a-flat.vmdk\" 0\n").unwrap();
        std::os::unix::fs::symlink(outside.path(), dir.path().join("a-flat.vmdk")).unwrap();
        assert!(Content::open(&path).await.unwrap_err().message.contains("outside its directory"));
    }

    #[tokio::test]
    async fn a_subdirectory_that_is_a_link_is_not_uploaded() {
        let dir = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.ovf");
        std::fs::write(&path, "<Envelope><References><File href='d/a'/></References>").unwrap();
        std::fs::write(outside.path().join("a"), "x").unwrap();
        std::os::unix::fs::symlink(outside.path(), dir.path().join("d")).unwrap();
        assert!(Content::open(&path).await.unwrap_err().message.contains("outside its directory"));
    }
}

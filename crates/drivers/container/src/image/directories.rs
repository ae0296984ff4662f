//! The owner and mode of each directory in an image, collected from its layers. A new volume takes
//! those of the directory that it covers.

use std::collections::BTreeMap;
use std::io::{self, Read};

use serde::{Deserialize, Serialize};
use tar::{EntryType, PaxExtensions};

/// The most bytes of paths that are recorded. Further directories count as absent.
const PATH_BYTES_MAX: usize = 16 << 20;
/// The largest header with a long name or PAX records that is read.
const EXTENSION_BYTES_MAX: u64 = 64 << 10;
/// A layer deletes `NAME` with a file `.wh.NAME`, and empties a directory with this one.
const WHITEOUT: &str = ".wh.";
const OPAQUE: &str = ".wh..wh..opq";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    pub uid: u32,
    pub gid: u32,
    /// The permission bits, with the sticky and set-ID bits.
    pub mode: u32,
}

/// By absolute path, without a final slash.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Directories(BTreeMap<String, Ownership>);

/// What the headers before a tar entry say about it.
#[derive(Default)]
struct Overrides {
    path: Option<String>,
    uid: Option<u64>,
    gid: Option<u64>,
}

impl Directories {
    pub fn get(&self, path: &str) -> Option<Ownership> {
        self.0.get(path).copied()
    }

    pub fn without_those_of_root(mut self) -> Self {
        self.0.retain(|_, ownership| ownership.uid != 0);
        self
    }

    /// Applies the next higher layer, an uncompressed tar stream. What follows a damaged entry is
    /// ignored, because the engine decides whether the layer is usable.
    pub fn apply_layer(&mut self, layer: impl Read) {
        let mut added = BTreeMap::new();
        let _ = self.read_entries(layer, &mut added);
        self.0.extend(added);
    }

    /// Removes what the layer deletes or replaces, and collects its directories in `added`.
    fn read_entries(
        &mut self,
        layer: impl Read,
        added: &mut BTreeMap<String, Ownership>,
    ) -> io::Result<()> {
        let mut path_bytes: usize = self.0.keys().map(String::len).sum();
        let mut overrides = Overrides::default();
        let mut archive = tar::Archive::new(layer);

        // The library would read an extension header of any size into memory.
        for entry in archive.entries()?.raw(true) {
            let mut entry = entry?;
            let kind = entry.header().entry_type();
            if matches!(kind, EntryType::GNULongName | EntryType::GNULongLink | EntryType::XHeader)
            {
                let mut content = Vec::new();
                entry.by_ref().take(EXTENSION_BYTES_MAX).read_to_end(&mut content)?;
                overrides.read(kind, &content);
                continue;
            }

            let Overrides { path, uid, gid } = std::mem::take(&mut overrides);
            let header = entry.header();
            let own_path = || String::from_utf8_lossy(&header.path_bytes()).into_owned();
            let path = absolute(&path.unwrap_or_else(own_path));
            if kind != EntryType::Directory {
                self.remove_hidden_by(&path);
                continue;
            }

            let uid = u32::try_from(uid.map_or_else(|| header.uid(), Ok)?);
            let gid = u32::try_from(gid.map_or_else(|| header.gid(), Ok)?);
            path_bytes += path.len();
            if let (Ok(uid), Ok(gid), true) = (uid, gid, path_bytes <= PATH_BYTES_MAX) {
                added.insert(path, Ownership { uid, gid, mode: header.mode()? & 0o7777 });
            }
        }
        Ok(())
    }

    /// Removes the directories of lower layers that a file at `path` hides.
    fn remove_hidden_by(&mut self, path: &str) {
        let (parent, name) = path.rsplit_once('/').unwrap_or_default();
        let hidden = if name == OPAQUE {
            parent.to_owned()
        } else {
            let hidden = format!("{parent}/{}", name.strip_prefix(WHITEOUT).unwrap_or(name));
            self.0.remove(&hidden);
            hidden
        };

        // `0` is the character after `/`.
        let below = self.0.range(format!("{hidden}/")..format!("{hidden}0"));
        for path in below.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
            self.0.remove(&path);
        }
    }
}

impl Overrides {
    fn read(&mut self, kind: EntryType, content: &[u8]) {
        if kind == EntryType::GNULongName {
            self.path = Some(String::from_utf8_lossy(content).trim_end_matches('\0').to_owned());
        } else if kind == EntryType::XHeader {
            for record in PaxExtensions::new(content).map_while(Result::ok) {
                match (record.key(), record.value()) {
                    (Ok("path"), Ok(path)) => self.path = Some(path.to_owned()),
                    (Ok("uid"), Ok(id)) => self.uid = id.parse().ok(),
                    (Ok("gid"), Ok(id)) => self.gid = id.parse().ok(),
                    _ => {}
                }
            }
        }
    }
}

/// `./var/lib/` becomes `/var/lib`.
fn absolute(path: &str) -> String {
    let parts = path.split('/').filter(|part| !["", "."].contains(part));
    parts.flat_map(|part| ["/", part]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A path that ends in a slash is a directory of this user.
    fn layer(paths: &[&str], uid: u64) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for path in paths {
            let mut header = tar::Header::new_gnu();
            let kind = if path.ends_with('/') { EntryType::Directory } else { EntryType::Regular };
            header.set_entry_type(kind);
            header.set_size(0);
            header.set_uid(uid);
            header.set_gid(7);
            header.set_mode(0o2750);
            builder.append_data(&mut header, path, io::empty()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn higher_layers_change_delete_and_hide_directories() {
        let long = format!("{}/", "x".repeat(150));
        let mut directories = Directories::default();
        let lower = ["./data/", "gone/", "gone/a/", "gone-not/", "o/", "o/old/", "file/", &long];
        directories.apply_layer(&layer(&lower, 1)[..]);
        let higher = ["data/", ".wh.gone", "o/new/", "o/.wh..wh..opq", "file"];
        directories.apply_layer(&layer(&higher, 100_000)[..]);
        let paths: Vec<_> = directories.0.keys().map(String::as_str).collect();
        assert_eq!(paths, ["/data", "/gone-not", "/o", "/o/new", &absolute(&long)]);
        let expected = Ownership { uid: 100_000, gid: 7, mode: 0o2750 };
        assert_eq!(directories.get("/data"), Some(expected));
    }
}

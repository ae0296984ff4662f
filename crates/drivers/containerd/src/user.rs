//! Resolves an image's `USER` to numeric IDs, with the image's own `/etc/passwd` and `/etc/group`.

use std::fs;
use std::path::{Path, PathBuf};

use novacron_model::text::excerpt;
use novacron_model::{Error, Result};

use crate::api::Mount;

const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, PartialEq, Eq)]
pub struct User {
    pub uid: u32,
    pub gid: u32,
    pub groups: Vec<u32>,
    pub home: String,
}

/// `name` is `USER` or `USER:GROUP`, each a name or a number; empty for root.
pub fn of_image(name: &str, root: &[Mount]) -> Result<User> {
    let options = root.iter().flat_map(|mount| &mount.options);
    let layers = options.filter_map(|option| option.strip_prefix("lowerdir="));
    let layers: Vec<PathBuf> = layers.flat_map(|list| list.split(':')).map(Into::into).collect();
    resolve(name, &read(&layers, "passwd"), &read(&layers, "group"))
}

/// Reads a file in `/etc` from the highest layer that has it. Layers never change, and neither
/// links nor devices are opened, so an image cannot make this read a file of the host.
fn read(layers: &[PathBuf], name: &str) -> String {
    let content = |layer: &Path| {
        let etc = layer.join("etc");
        let path = layer.join("etc").join(name);
        fs::symlink_metadata(etc).ok().filter(fs::Metadata::is_dir)?;
        let file = fs::symlink_metadata(&path).ok()?;
        let is_plain = file.is_file() && file.len() <= FILE_BYTES_MAX;
        Some(if is_plain { fs::read(path).unwrap_or_default() } else { Vec::new() })
    };

    let bytes = layers.iter().find_map(|layer| content(layer)).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Looks up `USER[:GROUP]` in the text of `/etc/passwd` and `/etc/group`. A number needs no entry.
fn resolve(name: &str, passwd: &str, group_file: &str) -> Result<User> {
    let unknown = |what: &str| {
        Error::invalid(
            "spec.container.user",
            format!("the image has no such {what}: \"{}\"", excerpt(name)),
        )
    };

    let (user, group) = name.split_once(':').unwrap_or((name, ""));
    let user = if user.is_empty() { "0" } else { user };
    let users = table(passwd, 6);
    let groups = table(group_file, 4);
    // The ID is the third field in both files.
    let column = |name: &str| if name.parse::<u32>().is_ok() { 2 } else { 0 };

    let entry = users.iter().find(|fields| fields[column(user)] == user);
    let uid = entry.map_or(user, |fields| fields[2]);

    let gid = match groups.iter().find(|fields| fields[column(group)] == group) {
        _ if group.is_empty() => entry.map_or("0", |fields| fields[3]),
        found => found.map_or(group, |fields| fields[2]),
    };
    let gid: u32 = gid.parse().map_err(|_| unknown("group"))?;

    // A user has supplementary groups only if the name gives no group.
    let login = entry.filter(|_| group.is_empty()).map(|fields| fields[0]);
    let others =
        groups.iter().filter(|fields| fields[3].split(',').any(|member| Some(member) == login));
    let others = others.filter_map(|fields| fields[2].parse::<u32>().ok());

    Ok(User {
        uid: uid.parse().map_err(|_| unknown("user"))?,
        gid,
        groups: std::iter::once(gid).chain(others.filter(|other| *other != gid)).collect(),
        home: entry.map_or("/", |fields| fields[5]).to_owned(),
    })
}

/// The lines that have at least `width` fields.
fn table(text: &str, width: usize) -> Vec<Vec<&str>> {
    let rows = text.lines().map(|line| line.split(':').collect::<Vec<_>>());
    rows.filter(|fields| fields.len() >= width).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_are_resolved() {
        let passwd = "root:x:0:0::/root:/bin/sh\nbroken\napp:x:7:8::/srv:/bin/sh\n";
        let ids = |name: &str| {
            let user = resolve(name, passwd, "app:x:8:\nstaff:x:50:other,app\n").ok()?;
            Some((user.uid, user.groups))
        };
        assert_eq!(ids(""), Some((0, vec![0])));
        assert_eq!(ids("app"), Some((7, vec![8, 50])));
        assert_eq!(ids("7:staff"), Some((7, vec![50])));
        assert_eq!(ids("1234:99"), Some((1234, vec![99])));
        assert_eq!((ids("nobody"), ids("app:wheel")), (None, None), "never falls back to root");
    }
}

//! `VM:PATH` arguments, and the listing of the path that one names.

use std::fmt;

use novacron_model::compute::guest_access::GuestListing;
use novacron_model::request::is_guest_path;

use crate::client::path::query;
use crate::compute::vm::NOUN;
use crate::decode::decode;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::session::Session;

/// The guest agent runs as root.
const HOME: &str = "/root";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestPath {
    pub vm: String,
    /// Always absolute.
    pub path: String,
}

impl GuestPath {
    pub fn parse(text: &str) -> Result<Self, String> {
        let invalid = || r"write VM:PATH, such as web:/etc/hosts or win:C:\hosts".to_owned();
        let (vm, path) = text.split_once(':').ok_or_else(invalid)?;
        if vm.is_empty() || vm.contains('/') {
            return Err(invalid());
        }
        let path = match path.as_bytes() {
            _ if is_guest_path(path) => path.to_owned(),
            [b'~'] | [b'~', b'/', ..] => format!("{HOME}/{}", path[1..].trim_start_matches('/')),
            [b'\\' | b'~', ..] | [_, b':', ..] => return Err(invalid()),
            _ => format!("{HOME}/{path}"),
        };
        Ok(Self { vm: vm.to_owned(), path })
    }

    /// Windows files have no Unix mode, and their directories cannot be listed.
    pub fn is_unix(&self) -> bool {
        self.path.starts_with('/')
    }

    /// In a Unix path a backslash is an ordinary character.
    fn separators(&self) -> &'static [char] {
        if self.is_unix() { &['/'] } else { &['/', '\\'] }
    }

    pub fn has_trailing_separator(&self) -> bool {
        self.path.ends_with(self.separators())
    }

    /// The last component; empty for the root.
    pub fn name(&self) -> &str {
        let path = self.path.trim_end_matches(self.separators());
        path.rsplit(self.separators()).next().unwrap_or_default()
    }

    pub fn parent(&self) -> Self {
        let path = self.path.trim_end_matches(self.separators());
        Self { vm: self.vm.clone(), path: path[..path.len() - self.name().len()].to_owned() }
    }

    pub fn join(&self, name: &str) -> Self {
        let separator = if self.has_trailing_separator() { "" } else { "/" };
        Self { vm: self.vm.clone(), path: format!("{}{separator}{name}", self.path) }
    }

    /// The URL of this path at one of the VM's endpoints.
    pub fn url(&self, session: &Session, endpoint: &str) -> String {
        let query = query([("path", self.path.as_str())]);
        format!("{}/{endpoint}{query}", NOUN.path(&session.project, &self.vm))
    }

    pub async fn list(&self, session: &Session, with_entries: bool) -> Result<GuestListing> {
        let url = format!("{}&entries={with_entries}", self.url(session, "directory"));
        match session.client.get(&url).await {
            Err(failure) if failure.exit == NOT_FOUND => {
                session.read(&NOUN, &self.vm).await?;
                Err(Failure::failed("the server or the VM's node is too old to copy directories")
                    .hint("upgrade it, or copy an archive"))
            }
            listing => decode(&listing?),
        }
    }
}

impl fmt::Display for GuestPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.vm, self.path.replace(char::is_control, "?"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_path_is_absolute_or_starts_at_the_home_directory() {
        for (text, path, name) in [
            ("web:/etc/a:b", "/etc/a:b", "a:b"),
            (r"web:/tmp/a\b", r"/tmp/a\b", r"a\b"),
            (r"win:C:\Users\a b.txt", r"C:\Users\a b.txt", "a b.txt"),
            ("win:C:/b.txt/", "C:/b.txt/", "b.txt"),
            ("web:", "/root/", "root"),
            ("web:~/a", "/root/a", "a"),
            ("web:notes", "/root/notes", "notes"),
        ] {
            let parsed = GuestPath::parse(text).unwrap();
            assert_eq!((parsed.path.as_str(), parsed.name()), (path, name));
        }
        for bad in ["web", ":/etc", "/etc/a", "./a:b", r"C:\a", "win:C:a", "web:~ana/a"] {
            assert!(GuestPath::parse(bad).is_err(), "{bad}");
        }
    }
}

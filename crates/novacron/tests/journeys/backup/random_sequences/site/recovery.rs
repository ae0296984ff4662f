//! A new cluster that has nothing but the replica repository and the exported key.

use std::collections::BTreeMap;
use std::fs;

use super::{Content, Site, view};
use crate::support::daemon::Daemon;

pub struct NewCluster(Daemon);

impl Site {
    pub fn new_cluster(&self) -> NewCluster {
        let key = self.path("backup.key");
        fs::write(&key, self.daemon.run(&["backup", "key", "export"])).unwrap();

        let daemon = Daemon::start();
        let replica = self.path("offsite");
        daemon.run(&["repository", "create", "offsite", "--path", replica.to_str().unwrap()]);
        daemon.run(&["backup", "key", "import", key.to_str().unwrap(), "--repository", "offsite"]);
        NewCluster(daemon)
    }
}

impl NewCluster {
    /// By stored ID.
    pub fn backup_names(&self) -> BTreeMap<String, String> {
        let list = self.0.json(&["backup", "list"]);
        let backups = list.as_array().unwrap().iter();
        backups
            .map(|each| (view::stored_id(each).to_owned(), view::name(each).to_owned()))
            .collect()
    }

    pub fn restore_disk(&self, backup: &str, disk: &str) -> Result<Content, String> {
        self.0.run(&["backup", "restore", backup, "--disk", disk, "--as", disk]);

        let file = self.0.data().join(format!("{disk}.raw"));
        self.0.run(&["volume", "export", disk, file.to_str().unwrap(), "--format", "raw"]);
        Content::parse(&fs::read(file).unwrap())
    }
}

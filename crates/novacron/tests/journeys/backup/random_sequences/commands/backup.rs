//! The commands for backups, policies and repositories.

use serde_json::Value;

use super::{Chooser, Command, creates, plain, removes};
use crate::backup::random_sequences::model::{Effects, Volume};
use crate::backup::random_sequences::site::Site;
use crate::backup::random_sequences::step::{Fault, Operation};
use crate::backup::random_sequences::view::{name, state, stored_id, text, with_uid};
use crate::support::daemon::eventually;

const SYNC: &str = "backup sync --from vault --to offsite";

impl<'a> Chooser<'a> {
    pub(super) fn repository_command(&self, operation: Operation) -> Option<Command> {
        match operation {
            Operation::Prune => plain("backup prune --grace 0 --repository vault".to_owned()),
            Operation::Scan => plain("backup scan --repository vault".to_owned()),
            Operation::Sync => plain(SYNC.to_owned()),
            Operation::SetPolicy => {
                plain(format!("backup policy set nightly --keep-last {}", 1 + self.choices[0] % 3))
            }
            Operation::RunPolicy => {
                let effects = Effects { runs_policy: true, ..Effects::default() };
                Some(("backup policy run nightly".to_owned(), effects))
            }
            _ => None,
        }
    }

    fn pick_backup(&self) -> Option<&'a Value> {
        let backups = self.view.backups.iter();
        self.pick(0, backups.filter(|backup| self.model.backups.contains_key(stored_id(backup))))
    }

    pub(super) fn backup_command(&self, operation: Operation, fault: Fault) -> Option<Command> {
        let object = self.pick_backup()?;
        let (backup, id) = (name(object), stored_id(object).to_owned());
        let disks = &self.model.backups[&id].disks;
        // A slow restore is still running when the state is saved.
        let limit = if fault == Fault::SaveState { " --bandwidth 1MiB" } else { "" };
        let restore = format!("backup restore {backup}{limit}");
        match operation {
            Operation::DeleteBackup => {
                Some((format!("backup delete {backup} --yes"), removes([id])))
            }
            Operation::Pin => {
                let pin = object["spec"]["pinned"] != true;
                let line = format!("backup {} {backup}", if pin { "pin" } else { "unpin" });
                Some((line, Effects { pin: Some((id, pin)), ..Effects::default() }))
            }
            Operation::Restore => {
                Some((format!("{restore} --as {}", self.new_vm_name()), self.copies_of(&id)))
            }
            Operation::RestoreDisk => {
                let (disk, (_, volume)) = disks.first_key_value()?;
                let line = format!("{restore} --disk {disk} --as {}", self.new_volume_name());
                let copy = Volume { is_independent: true, ..*volume };
                Some((line, creates([(String::new(), copy)].into())))
            }
            Operation::RestoreInPlace => {
                let vm = with_uid(&self.view.vms, &self.model.backups[&id].vm);
                let disks = disks.values().filter(|_| vm.is_some());
                let writes = disks.map(|(uid, volume)| (uid.clone(), volume.content)).collect();
                Some((
                    format!("{restore} --in-place --yes"),
                    Effects { writes, ..Effects::default() },
                ))
            }
            _ => None,
        }
    }

    fn copies_of(&self, id: &str) -> Effects {
        let disks = self.model.backups[id].disks.iter();
        creates(disks.map(|(disk, (_, volume))| (disk.clone(), *volume)).collect())
    }

    /// A new cluster with only the replica and the key must list every backup, and restore one.
    pub(super) fn recover(&self, site: &mut Site) -> Result<Effects, String> {
        let Some(chosen) = self.pick_backup() else { return Ok(Effects::default()) };
        self.run_as_predicted(site, Fault::None, SYNC)?;
        site.script.push(format!("# recover backup {} on a new cluster", name(chosen)));

        let cluster = site.new_cluster();
        let names = cluster.backup_names();
        if let Some(lost) = self.model.backups.keys().find(|id| !names.contains_key(*id)) {
            return Err(format!("a new cluster does not list backup {lost}"));
        }

        let id = stored_id(chosen);
        for (disk, (_, expected)) in &self.model.backups[id].disks {
            let found = cluster.restore_disk(&names[id], disk)?;
            if found != expected.content {
                return Err(format!("a new cluster restores {found:?}, not {expected:?}"));
            }
        }
        Ok(Effects::default())
    }

    /// A DR plan must take the backup that was really made last.
    pub(super) fn fail_over(&self, site: &mut Site) -> Result<Effects, String> {
        let Some(chosen) = self.pick_backup() else { return Ok(Effects::default()) };
        let vm_uid = &self.model.backups[stored_id(chosen)].vm;
        let is_own = |backup: &Value| backup["status"]["data"]["vm_uid"] == *vm_uid;
        // A plan knows a VM that is gone by the name in its latest backup.
        let number = |backup: &Value| Some(self.model.backups.get(stored_id(backup))?.number);
        let own = self.view.backups.iter().filter(|each| is_own(each));
        let vm = text(&own.max_by_key(|each| number(each)).unwrap_or(chosen)["spec"]["vm"]);
        site.run(&format!("dr create plan --repository vault --vm {vm} --boot-timeout 1s"))?;
        let point = || site.call("GET", "dr-plans/plan")["status"]["readiness"]["vms"][0].clone();
        eventually("the plan's readiness", || point().is_object());
        let taken = text(&point()["backup"]).to_owned();
        let backups = site.view().backups;
        let ready = backups.iter().filter(|each| state(each) == "ready");
        let candidates = ready.filter(|each| each["spec"]["vm"] == vm || is_own(each));
        let known =
            candidates.map(|backup| Some((self.model.backups.get(stored_id(backup))?, backup)));
        let known: Vec<_> = known.collect::<Option<_>>().unwrap_or_default();
        let mut effects = Effects::default();
        if let Some((last, newest)) = known.iter().max_by_key(|(backup, _)| backup.number) {
            // Nothing orders the backups of two VMs of one name, except for their times.
            if known.iter().all(|(backup, _)| backup.vm == last.vm) {
                if taken != name(newest) {
                    return Err(format!("a failover would use {taken}, not {}", name(newest)));
                }
                // The disks do not boot, so the failover ends with an error.
                site.run("dr failover plan --yes")?;
                site.run(&format!("stop {vm} --force --timeout 0s"))?;
                effects = self.copies_of(stored_id(newest));
            }
        }
        site.run("dr delete plan --yes")?;
        Ok(effects)
    }
}

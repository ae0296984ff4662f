//! Turns a step into commands for the objects that exist, and states what they may change.

use std::collections::BTreeMap;

use serde_json::Value;

use super::content::Content;
use super::model::{Effects, Model, Volume};
use super::predict::Predictor;
use super::site::{DISK_SIZE, FIRST_NODE, SECOND_NODE, Site};
use super::step::{Fault, Operation, Step};
use super::view::{
    View, is_encrypted, is_protected, name, node_of, state, stored_id, text, uid, with_uid,
};
use crate::support::daemon::eventually;

/// There are few names, so that they are soon used again.
const VM_NAMES: [&str; 6] = ["web", "db", "app", "mail", "dns", "git"];
const VOLUME_NAMES: [&str; 4] = ["data", "logs", "web-root", "db-root"];

/// A command line, and what it may change.
type Command = (String, Effects);

struct Chooser<'a> {
    model: &'a Model,
    view: &'a View,
    choices: [usize; 3],
    /// Makes a name unique.
    serial: usize,
}

pub fn perform(site: &mut Site, model: &Model, view: &View, step: Step) -> Result<Effects, String> {
    let choices = step.choices.map(usize::from);
    let chooser = Chooser { model, view, choices, serial: site.script.len() };
    let command = match step.operation {
        Operation::Write => return Ok(chooser.write(site).unwrap_or_default()),
        Operation::Failover => return chooser.fail_over(site),
        Operation::RestoreState => {
            let restores_state = site.restore_state(model.saved_state_has_outdated_keys())?;
            return Ok(Effects { restores_state, ..Effects::default() });
        }
        Operation::StepClock => {
            site.step_clock(["+2h", "+365d"][choices[0] % 2]);
            None
        }
        Operation::SaveState => {
            site.script.push("novacron state backup state".to_owned());
            site.save_state();
            None
        }
        Operation::RecreatePolicy => {
            site.run("backup policy delete nightly --yes")?;
            let options = "--paused --scrub false --boot-test false";
            plain(format!(
                "backup policy create nightly {options} --keep-last {}",
                1 + choices[0] % 3
            ))
        }
        Operation::DeleteVm => chooser.delete_vm(site),
        operation => chooser
            .vm_command(operation)
            .or_else(|| chooser.volume_command(operation))
            .or_else(|| chooser.snapshot_command(operation))
            .or_else(|| chooser.repository_command(operation))
            .or_else(|| chooser.backup_command(operation, step.fault)),
    };
    let Some((line, effects)) = command else { return Ok(Effects::default()) };

    let succeeded = site.run_with(step.fault, &line)?;
    let is_undisturbed = matches!(step.fault, Fault::None | Fault::SaveState | Fault::ClockAhead);
    if is_undisturbed && (Predictor { model, view }).succeeds(&line) == Some(!succeeded) {
        let expected = if succeeded { "be refused" } else { "succeed" };
        return Err(format!("`{line}` should {expected}"));
    }
    Ok(Effects { is_certain: succeeded, ..effects })
}

#[expect(clippy::unnecessary_wraps, reason = "it is an alternative to commands that may be absent")]
fn plain(line: String) -> Option<Command> {
    Some((line, Effects::default()))
}

fn creates(new_volumes: BTreeMap<String, Volume>) -> Effects {
    Effects { new_volumes, ..Effects::default() }
}

fn removes(ids: impl IntoIterator<Item = String>) -> Effects {
    Effects { removes: ids.into_iter().collect(), ..Effects::default() }
}

fn empty_volume(disk: &str, is_independent: bool) -> Effects {
    creates([(disk.to_owned(), Volume { content: Content::EMPTY, is_independent })].into())
}

impl<'a> Chooser<'a> {
    fn pick(&self, choice: usize, among: impl IntoIterator<Item = &'a Value>) -> Option<&'a Value> {
        let all: Vec<&Value> = among.into_iter().collect();
        all.get(self.choices[choice].checked_rem(all.len())?).copied()
    }

    /// Picks one of the preferred objects, if there is one, three times out of four.
    fn pick_mostly(
        &self,
        choice: usize,
        among: &[&'a Value],
        is_preferred: impl Fn(&'a Value) -> bool,
    ) -> Option<&'a Value> {
        let is_picky = !self.choices[2].is_multiple_of(4);
        let preferred = among.iter().copied().filter(|each| is_picky && is_preferred(each));
        self.pick(choice, preferred).or_else(|| self.pick(choice, among.iter().copied()))
    }

    /// Whether the model knows the content of a volume.
    fn has_data(&self, volume: &Value) -> bool {
        self.model.volumes.contains_key(&uid(volume))
    }

    fn is_usable(&self, vm: &'a Value) -> bool {
        let mut disks = self.view.disks_of(vm).peekable();
        disks.peek().is_some() && disks.all(|(_, volume)| self.has_data(volume))
    }

    /// A name that neither a VM nor its root volume would clash with, if there is one.
    fn new_vm_name(&self) -> &'static str {
        let mut names = VM_NAMES.into_iter().cycle().skip(self.choices[1] % 2).take(VM_NAMES.len());
        let is_free = |vm: &&str| {
            let is_root = |volume: &Value| name(volume) == format!("{vm}-root");
            self.view.vm_named(vm).is_none() && !self.view.volumes.iter().any(is_root)
        };
        names.find(is_free).unwrap_or(VM_NAMES[0])
    }

    fn new_volume_name(&self) -> &'static str {
        VOLUME_NAMES[self.choices[1] % VOLUME_NAMES.len()]
    }

    fn write(&self, site: &mut Site) -> Option<Effects> {
        let known = |volume: &Value| self.model.volumes.get(&uid(volume));

        // A volume that no guest has used is recreated when a VM on another node takes it.
        let may_be_recreated =
            |volume: &Value| site.has_second_node() && self.view.user_of(volume).is_none();
        let volumes = self.view.volumes.iter().filter(|each| {
            !self.view.is_in_use(each) && !is_encrypted(each) && !may_be_recreated(each)
        });
        let volume =
            self.pick(0, volumes.filter(|each| state(each) == "ready" && known(each).is_some()))?;
        let (mut content, byte) = (known(volume)?.content, u8::try_from(self.choices[2]).unwrap());
        site.write(volume, content.fill(self.choices[1], byte), byte);
        Some(Effects {
            is_certain: true,
            writes: [(uid(volume), content)].into(),
            ..Effects::default()
        })
    }

    fn vm_command(&self, operation: Operation) -> Option<Command> {
        let new = self.new_vm_name();
        if operation == Operation::CreateVm {
            let size = format!("--disk {DISK_SIZE} --cpus 1 --memory 64MiB");
            let line = format!("create {new} {size} --no-ssh-key");
            return Some((line, empty_volume("root", false)));
        }
        let vms: Vec<&Value> = self.view.vms.iter().collect();
        let object = self.pick_mostly(0, &vms, |vm| match operation {
            Operation::Start => state(vm) == "stopped",
            Operation::Stop | Operation::Migrate => state(vm) == "running",
            _ => self.is_usable(vm),
        })?;
        let vm = name(object);
        match operation {
            Operation::RenameVm => plain(format!("rename {vm} {new}")),
            Operation::Protect => plain(format!("set {vm} --protected {}", !is_protected(object))),
            Operation::Snapshot => plain(format!("snapshot create {vm} s{}", self.serial)),
            Operation::BackUp => plain(format!("backup create {vm} --name b{}", self.serial)),
            Operation::Start => plain(format!("start {vm}")),
            Operation::Stop => plain(format!("stop {vm} --force --timeout 0s --yes")),
            Operation::Migrate => {
                let (_, volume) = self.view.disks_of(object).next()?;
                let to = if node_of(volume) == SECOND_NODE { FIRST_NODE } else { SECOND_NODE };
                plain(format!("migrate {vm} --to {to} --pool default"))
            }
            // A guest without a system never releases a disk.
            Operation::Detach if state(object) == "running" => None,
            Operation::Attach => {
                // The snapshots of an encrypted volume could not be read.
                let unencrypted = self.view.volumes.iter().filter(|each| !is_encrypted(each));
                let detached = unencrypted.filter(|each| self.view.user_of(each).is_none());
                plain(format!("volume attach {} {vm}", name(self.pick(1, detached)?)))
            }
            Operation::Detach => {
                let volume = self.pick(1, self.view.disks_of(object).map(|(_, volume)| volume))?;
                plain(format!("volume detach {} {vm}", name(volume)))
            }
            Operation::Clone => {
                let copies = self.view.disks_of(object).filter_map(|(disk, volume)| {
                    let content = self.model.volumes.get(&uid(volume))?.content;
                    Some((disk.to_owned(), Volume { content, is_independent: false }))
                });
                Some((format!("clone {vm} {new}"), creates(copies.collect())))
            }
            _ => None,
        }
    }

    /// Only what the preview names may go, and never a protected VM or an independent volume.
    fn delete_vm(&self, site: &Site) -> Option<Command> {
        let vms: Vec<&Value> = self.view.vms.iter().collect();
        let vm = self.pick_mostly(0, &vms, |vm| !self.is_usable(vm))?;
        let preview = site.call("DELETE", &format!("vms/{}?dry_run=true", name(vm)));
        let named = preview["goes"].as_array().into_iter().flatten();
        let named = named.map(|object| text(&object["uid"]).to_owned()).chain([uid(vm)]);
        let is_independent =
            |uid: &String| self.model.volumes.get(uid).is_some_and(|volume| volume.is_independent);
        let allowed = named.filter(|uid| !is_protected(vm) && !is_independent(uid));
        Some((format!("delete {} --yes", name(vm)), removes(allowed)))
    }

    fn volume_command(&self, operation: Operation) -> Option<Command> {
        let new = self.new_volume_name();
        if operation == Operation::CreateVolume {
            return Some((
                format!("volume create {new} --size {DISK_SIZE}"),
                empty_volume("", true),
            ));
        }
        let is_candidate = |volume: &&Value| match operation {
            Operation::Recall => state(volume) == "archived",
            Operation::RotateKey => is_encrypted(volume) && self.has_data(volume),
            Operation::DeleteVolume => self.view.user_of(volume).is_none(),
            _ => true,
        };
        let candidates: Vec<&Value> = self.view.volumes.iter().filter(is_candidate).collect();
        let wants_data = operation != Operation::DeleteVolume;
        let object = self.pick_mostly(0, &candidates, |each| self.has_data(each) == wants_data)?;
        let volume = name(object);
        let other_pool = if object["spec"]["pool"] == "cold" { "default" } else { "cold" };
        match operation {
            Operation::RenameVolume => plain(format!("volume rename {volume} {new}")),
            Operation::Move => plain(format!("volume move {volume} --pool {other_pool}")),
            Operation::Encrypt => {
                let copy =
                    Volume { is_independent: true, ..*self.model.volumes.get(&uid(object))? };
                let line = format!("volume clone {volume} {new} --encrypted");
                Some((line, creates([(String::new(), copy)].into())))
            }
            Operation::RotateKey => {
                let effects = Effects { rotates_key: Some(uid(object)), ..Effects::default() };
                Some((format!("volume rotate-key {volume}"), effects))
            }
            Operation::Resize => {
                let content = self.model.volumes.get(&uid(object))?.content;
                let grown = content.grown_to(content.mib + 1);
                let effects =
                    Effects { writes: [(uid(object), grown)].into(), ..Effects::default() };
                Some((format!("volume resize {volume} {}MiB", grown.mib), effects))
            }
            Operation::Archive => plain(format!("volume archive {volume}")),
            Operation::Recall => plain(format!("volume recall {volume}")),
            Operation::DeleteVolume => {
                Some((format!("volume delete {volume} --yes"), removes([uid(object)])))
            }
            _ => None,
        }
    }

    fn snapshot_command(&self, operation: Operation) -> Option<Command> {
        let object = self.pick(0, &self.view.snapshots)?;
        let (vm, snapshot) = name(object).split_once('.')?;
        match operation {
            Operation::DeleteSnapshot => {
                Some((format!("snapshot delete {vm} {snapshot} --yes"), removes([uid(object)])))
            }
            Operation::RestoreSnapshot => {
                let writes = self.model.snapshots.get(&uid(object)).cloned().unwrap_or_default();
                let line = format!("snapshot restore {vm} {snapshot} --yes");
                Some((line, Effects { writes, ..Effects::default() }))
            }
            _ => None,
        }
    }

    fn repository_command(&self, operation: Operation) -> Option<Command> {
        match operation {
            Operation::Prune => plain("backup prune --grace 0".to_owned()),
            Operation::Scan => plain("backup scan".to_owned()),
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

    fn backup_command(&self, operation: Operation, fault: Fault) -> Option<Command> {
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

    /// A DR plan must take the backup that was really made last.
    fn fail_over(&self, site: &mut Site) -> Result<Effects, String> {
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

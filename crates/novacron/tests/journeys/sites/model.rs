//! Steps on a replicated Linux guest, with a model of what its disks hold.

use std::collections::BTreeMap;
use std::fs;
use std::thread::sleep;
use std::time::Duration;

use novacron_raft_sim::Rng;

use super::fixture::{Pair, Site};
use crate::backup::fixture::create_repository;
use crate::support::daemon::{pid_of, signal, state_of};

const DISKS_MAX: usize = 4;
const INITIAL_SIZE_MIB: u64 = 4;
const SIZE_MAX_MIB: u64 = 16;

/// Prints `DISK` for each disk, and `DISK MIB TEXT` for the first block of each MiB that has a text.
const READ_DISKS: &str = r#"
    for path in /sys/block/vd*; do
        disk=$(cat $path/serial); [ $disk = cidata ] && continue; echo $disk
        for mib in $(seq 0 $(($(cat $path/size) / 2048 - 1))); do
            text=$(dd if=/dev/${path##*/} bs=4096 skip=$((mib * 256)) count=1 2>/dev/null | tr -d '\0')
            [ -z "$text" ] || echo "$disk $mib $text"
        done
    done
"#;

/// The text at the start of each MiB, by disk.
type Content = BTreeMap<String, BTreeMap<u64, String>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Source,
    Standby,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Write,
    AddDisk,
    Grow,
    Detach,
    /// A disk is detached until the standby has dropped it, and then attached again.
    Reattach,
    Snapshot,
    RollBack,
    BackUp,
    MoveVolume(Role),
    RotateKey(Role),
    Restart,
    /// QEMU dies, and its dirty bitmaps with it.
    KillGuest,
    Crash(Role),
    CutLink,
    RotateCa(Role),
    /// A state is restored that is one write old.
    RestoreState(Role),
    /// The clock is set a year ahead, or corrected.
    SetClock(Role),
    /// Waits until the standby has every write.
    Sync,
    Test,
    /// The conflict table's `HandOver`.
    FailOver,
    /// A power cut, an unplanned failover, and the conflict table's `UpdateStandby`.
    LoseSite,
    /// The standby keeps the newest point.
    KeepPoint,
    /// A clone of the kept point, or else of the standby itself, is booted and read.
    CloneStandby,
    /// A failover to the kept point.
    GoBack,
}

/// A snapshot of the standby.
struct KeptPoint {
    name: String,
    taken_at: String,
    content: Content,
}

/// The source is always `pair.east`. Its VM is `db`.
pub struct Model {
    pub pair: Pair,
    rng: Rng,
    is_encrypted: bool,
    content: Content,
    sizes_mib: BTreeMap<String, u64>,
    /// Each content since the standby was last known to be current.
    recoverable: Vec<Content>,
    /// The source's snapshot, while the VM has the disks that it had then.
    snapshot: Option<(String, Content)>,
    kept_point: Option<KeptPoint>,
    /// The guest has been stopped since then, so the standby may take it for a stopped one.
    was_stopped: bool,
    /// Numbers the names and texts.
    steps: usize,
}

impl Model {
    pub fn start(seed: u64, is_encrypted: bool) -> Self {
        let pair = Pair::start();
        for site in [&pair.east, &pair.west] {
            site.import_micro();
            create_repository(site, &site.data().with_extension("vault"));
            let path = site.data().with_extension("second");
            site.line(&format!("pool create second --path {}", path.display()));
        }

        let east = &pair.east;
        east.line("create db --image micro --memory 192MiB --cpus 1 --label app=shop");
        east.line(&format!(
            "set db --add-disk {INITIAL_SIZE_MIB}MiB --disk-name d0 --encrypted={is_encrypted}"
        ));
        east.line("start db");
        pair.replicate();

        let content = Content::from([("d0".to_owned(), BTreeMap::new())]);
        Self {
            pair,
            rng: Rng::new(seed),
            is_encrypted,
            sizes_mib: BTreeMap::from([("d0".to_owned(), INITIAL_SIZE_MIB)]),
            recoverable: vec![content.clone()],
            content,
            snapshot: None,
            kept_point: None,
            was_stopped: false,
            steps: 0,
        }
    }

    pub fn run(&mut self, steps: &[Step]) {
        for step in steps {
            self.steps += 1;
            eprintln!("step {}: {step:?}", self.steps);
            self.perform(*step);
            self.recoverable.push(self.content.clone());
        }
    }

    fn perform(&mut self, step: Step) {
        let disk = self.rng.pick(&self.content.keys().cloned().collect::<Vec<_>>());
        match step {
            Step::Write => self.write(&disk),
            Step::AddDisk => self.add_disk(),
            Step::Grow => self.grow(&disk),
            Step::Detach => self.detach(&disk),
            Step::Reattach => self.reattach(&disk),
            Step::Snapshot => self.take_snapshot(),
            Step::RollBack => self.roll_back(),
            Step::BackUp => drop(self.pair.east.line("backup create db --repository vault")),
            Step::MoveVolume(role) => self.move_volume(role, &disk),
            Step::RotateKey(role) => self.rotate_key(role, &disk),
            Step::Restart => self.restart(),
            Step::KillGuest => self.kill_guest(),
            Step::Crash(role) => self.site(role).crash(),
            Step::CutLink => self.cut_link(&disk),
            Step::RotateCa(role) => drop(self.site(role).line("cluster rotate-ca --yes")),
            Step::RestoreState(role) => self.restore_state(role, &disk),
            Step::SetClock(role) => self.set_clock(role),
            Step::Sync => self.sync(),
            Step::Test => self.run_plan("dr test shop"),
            Step::FailOver => self.fail_over(),
            Step::LoseSite => self.lose_site(),
            Step::KeepPoint => self.keep_point(),
            Step::CloneStandby => self.clone_standby(),
            Step::GoBack => self.go_back(),
        }
    }

    fn site(&mut self, role: Role) -> &mut Site {
        match role {
            Role::Source => &mut self.pair.east,
            Role::Standby => &mut self.pair.west,
        }
    }

    fn sh(&self, line: &str) -> String {
        self.pair.east.sh("db", line)
    }

    fn read(&self) -> Content {
        read_disks(&self.pair.east, "db")
    }

    /// Writes one block, which a recovery point has whole or not at all. A quarter are zeros.
    fn write(&mut self, disk: &str) {
        let mib = self.rng.below(self.sizes_mib[disk]);
        let blocks = self.content.get_mut(disk).unwrap();
        let source = if self.rng.below(4) == 0 {
            blocks.remove(&mib);
            "head -c 4096 /dev/zero".to_owned()
        } else {
            blocks.insert(mib, format!("w{}", self.steps));
            format!("printf w{}", self.steps)
        };

        // The guest may not have seen a new disk, or its new size, yet.
        self.sh(&format!(
            "until path=$(grep -lx {disk} /sys/block/vd*/serial) && path=${{path%/*}} &&
                [ $(cat $path/size) -gt {} ]; do sleep 0.1; done
            {source} | dd of=/dev/${{path##*/}} bs=4096 seek={} conv=sync,notrunc,fsync 2>&1",
            mib * 2048,
            mib * 256
        ));
        self.recoverable.push(self.content.clone());
    }

    fn add_disk(&mut self) {
        if self.content.len() == DISKS_MAX {
            return;
        }

        let disk = format!("d{}", self.steps);
        self.pair.east.line(&format!("set db --add-disk {INITIAL_SIZE_MIB}MiB --disk-name {disk}"));
        self.content.insert(disk.clone(), BTreeMap::new());
        self.sizes_mib.insert(disk, INITIAL_SIZE_MIB);
        self.snapshot = None;
    }

    /// The volume of a disk at one site, once the site has it.
    fn volume(&mut self, role: Role, disk: &str) -> String {
        let find = |vm: &serde_json::Value| {
            let found = vm["spec"]["disks"].as_array()?.iter().find(|own| own["name"] == disk)?;
            found["volume"].as_str().map(str::to_owned)
        };
        find(&self.site(role).vm_until("db", disk, |vm| find(vm).is_some())).unwrap()
    }

    fn grow(&mut self, disk: &str) {
        // A standby's disk keeps its size when the other site goes back to a smaller one.
        self.read_sizes();
        let size = SIZE_MAX_MIB.min(self.sizes_mib[disk] + 4);
        let volume = self.volume(Role::Source, disk);
        self.pair.east.line(&format!("volume resize {volume} {size}MiB"));
        self.sizes_mib.insert(disk.to_owned(), size);
        self.snapshot = None;
    }

    fn detach(&mut self, disk: &str) {
        if self.content.len() == 1 {
            return;
        }

        // A volume that is part of a snapshot cannot be detached.
        self.delete_snapshots(Role::Source);
        let volume = self.volume(Role::Source, disk);
        self.sh("true");

        let output = self.pair.east.cli(&["volume", "detach", &volume, "db"]);
        assert!(!has_disk(&self.pair.east.vm("db"), disk), "{output:?}");

        // The first disk of a boot cannot be hot-unplugged, and leaves when the guest stops.
        if !output.status.success() {
            self.restart();
        }
        self.content.remove(disk);
    }

    fn reattach(&mut self, disk: &str) {
        let volume = self.volume(Role::Source, disk);
        let whole = self.content.clone();
        self.detach(disk);
        if self.content == whole {
            return;
        }

        self.sync();
        self.pair.west.vm_until("db", "the disk's removal", |vm| !has_disk(vm, disk));
        self.pair.east.line(&format!("volume attach {volume} db --disk {disk}"));
        self.content = whole;
    }

    fn take_snapshot(&mut self) {
        let name = format!("s{}", self.steps);
        self.pair.east.line(&format!("snapshot create db {name}"));
        self.snapshot = Some((name, self.content.clone()));
    }

    fn roll_back(&mut self) {
        let Some((name, content)) = &self.snapshot else { return };
        self.pair.east.line(&format!("snapshot restore db {name} --stop --yes"));
        self.content = content.clone();
        self.was_stopped = true;
    }

    fn move_volume(&mut self, role: Role, disk: &str) {
        // A volume with snapshots moves only while its VM is stopped.
        self.delete_snapshots(role);
        let volume = self.ready_volume(role, disk);
        let site = self.site(role);
        let is_default = site.json(&["volume", "show", &volume])["spec"]["pool"] == "default";
        let pool = if is_default { "second" } else { "default" };
        site.line(&format!("volume move {volume} --pool {pool}"));
    }

    fn delete_snapshots(&mut self, role: Role) {
        self.snapshot.take_if(|_| role == Role::Source);
        self.kept_point.take_if(|_| role == Role::Standby);
        let site = self.site(role);
        for snapshot in site.json(&["snapshot", "list", "db"]).as_array().unwrap() {
            let name = snapshot["meta"]["name"].as_str().unwrap().trim_start_matches("db.");
            site.line(&format!("snapshot delete db {name} --yes"));
        }
    }

    fn ready_volume(&mut self, role: Role, disk: &str) -> String {
        let volume = self.volume(role, disk);
        self.site(role)
            .until(&["volume", "show", &volume], "ready", |shown| state_of(shown) == "ready");
        volume
    }

    fn rotate_key(&mut self, role: Role, disk: &str) {
        if self.is_encrypted {
            let volume = self.ready_volume(role, disk);
            self.site(role).line(&format!("volume rotate-key {volume}"));
        }
    }

    fn restart(&mut self) {
        self.was_stopped = true;
        self.sh("true");
        self.pair.east.line("stop db");
        self.pair.east.line("start db");
    }

    fn kill_guest(&self) {
        let east = &self.pair.east;
        let pid = pid_of(&east.vm("db"));
        signal(pid, rustix::process::Signal::KILL);
        east.vm_until("db", "a restart", |vm| state_of(vm) == "running" && pid_of(vm) != pid);
    }

    fn cut_link(&mut self, disk: &str) {
        self.pair.wan.cut();
        self.write(disk);
        sleep(Duration::from_millis(self.rng.below(3000)));
        self.pair.wan.heal();
    }

    fn restore_state(&mut self, role: Role, disk: &str) {
        let file = self.site(role).data().with_extension("state");
        self.site(role).line(&format!("state backup {}", file.display()));
        self.write(disk);

        let site = self.site(role);
        site.daemon.stop();
        site.line(&format!("state restore {} --replace", file.display()));
        fs::remove_file(file).unwrap();
        site.up();
        site.until(&["volume", "list"], "the search for volumes", |volumes| {
            let volumes = volumes.as_array().unwrap();
            volumes.iter().all(|volume| volume["status"]["search_requested_at"].is_null())
        });
    }

    fn set_clock(&mut self, role: Role) {
        let site = self.site(role);
        site.clock = if site.clock.is_empty() { "+365d" } else { "" };
        site.daemon.stop();
        site.up();
    }

    fn sync(&mut self) {
        self.pair.west.wait_for_point_after_now();
        self.pair.east.wait_until("source", "current");
        self.recoverable = vec![self.content.clone()];
        self.was_stopped = false;

        let volumes = self.pair.west.json(&["volume", "list"]);
        for volume in volumes.as_array().unwrap() {
            assert_eq!(volume["spec"]["encrypted"] == true, self.is_encrypted, "{volume}");
        }
    }

    fn run_plan(&self, line: &str) {
        let west = &self.pair.west;
        if west.clock.is_empty() {
            west.line(line);
        } else {
            // A boot is timed from a file's date, which libfaketime does not change.
            west.line_without_boot(line);
        }
    }

    fn fail_over(&mut self) {
        self.sh("true");
        self.pair.east.wait_until("source", "current");
        self.run_plan("dr failover shop --planned");

        self.swap_sites();
        assert_eq!(self.read(), self.content, "after a planned failover");
        self.sync();
    }

    fn lose_site(&mut self) {
        self.pair.cut_power_of_east();
        self.run_plan("dr failover shop --yes");
        self.swap_sites();

        if self.was_stopped {
            self.pair.east.line("start db");
        }
        self.content = self.read();
        let Self { content, recoverable, .. } = &self;
        assert!(recoverable.contains(content), "{content:?} is none of {recoverable:#?}");

        self.pair.west.boot();
        self.pair.wan.heal();
        self.discard_former_source();
    }

    fn read_sizes(&mut self) {
        for disk in self.content.clone().into_keys() {
            let volume = self.volume(Role::Source, &disk);
            let size = self.pair.east.json(&["volume", "show", &volume])["spec"]["size"].clone();
            self.sizes_mib.insert(disk, size.as_u64().unwrap() >> 20);
        }
    }

    fn discard_former_source(&mut self) {
        self.read_sizes();
        self.pair.west.wait_until("diverged", "diverged");
        self.pair.west.line("replication discard shop --yes");
        self.pair.west.wait_until("standby", "current");
        self.sync();
    }

    fn keep_point(&mut self) {
        self.sync();
        let name = format!("p{}", self.steps);
        let snapshot = self.pair.west.json(&["snapshot", "create", "db", &name]);
        let taken_at = snapshot["status"]["data"]["taken"].as_str().unwrap().to_owned();
        self.kept_point = Some(KeptPoint { name, taken_at, content: self.content.clone() });
    }

    fn clone_standby(&mut self) {
        self.sync();
        let (flag, expected) = match &self.kept_point {
            Some(point) => (format!(" --snapshot {}", point.name), &point.content),
            None => (String::new(), &self.content),
        };

        let west = &self.pair.west;
        west.line(&format!("clone db copy --no-labels --start{flag}"));
        assert_eq!(&read_disks(west, "copy"), expected, "in the clone");
        west.line("delete copy --force --yes");
    }

    fn go_back(&mut self) {
        let Some(point) = self.kept_point.take() else { return };
        self.run_plan(&format!("dr failover shop --yes --at {}", point.taken_at));
        self.swap_sites();

        assert_eq!(self.read(), point.content, "after a failover to a kept point");
        self.content = point.content;
        self.discard_former_source();
    }

    fn swap_sites(&mut self) {
        std::mem::swap(&mut self.pair.east, &mut self.pair.west);
        self.snapshot = None;
        self.kept_point = None;
    }
}

fn read_disks(site: &Site, vm: &str) -> Content {
    let mut content = Content::new();
    for line in site.sh(vm, READ_DISKS).lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let disk = content.entry(words[0].to_owned()).or_default();
        if let [_, mib, text] = words[..] {
            disk.insert(mib.parse().unwrap(), text.to_owned());
        }
    }
    content
}

fn has_disk(vm: &serde_json::Value, disk: &str) -> bool {
    vm["spec"]["disks"].as_array().unwrap().iter().any(|own| own["name"] == disk)
}

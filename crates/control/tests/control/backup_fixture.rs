//! A cluster with two repositories, and a fake agent for backups, jobs and boot tests.

use std::collections::BTreeSet;

use novacron_control::monitoring::built_in::{self, Check};
use novacron_control::{Resource, plan_object};
use novacron_model::backup::job::BackupOperation;
use novacron_model::backup::{DEFINITION, VmDefinition};
use novacron_model::{
    Backup, BackupJob, BackupKey, BootTest, Error, Kind, Node, Object, Repository, Time, Vm,
    Volume, key,
};
use novacron_store::Key;
use serde_json::{Value, json};

use super::fixture::World;

pub struct Site {
    pub world: World,
    /// The VMs whose backups fail.
    pub failing: BTreeSet<&'static str>,
    /// The VMs whose backups do not boot.
    pub unbootable: BTreeSet<&'static str>,
    /// The space in use that a prune reports.
    pub usage: u64,
    /// Jobs of this kind do not end.
    pub stalled: Option<BackupOperation>,
    /// The backups, jobs and boot tests that were carried out, in order.
    pub work: Vec<String>,
}

impl Site {
    /// It is eight in the morning of Friday, 2027-01-15. The VMs have the label `tier=db`.
    pub fn new(vms: &[&str]) -> Self {
        let mut world = World::single();
        let mut report = world.get::<Node>("n1").status.report.unwrap();
        report.hypervisors[0].powers.push("backups".into());
        world.report(&world.key::<Node>("n1"), "report", &report);
        for name in ["vault", "offsite"] {
            world.create::<Repository>(name, json!({"path": format!("/srv/{name}")})).unwrap();
            let check = json!({"node": "n1", "generation": 1});
            world.report(&world.key::<Repository>(name), "check", &check);
        }
        world.create::<BackupKey>("default", json!({"key": "k", "fingerprint": "f"})).unwrap();
        for name in vms {
            let spec = json!({"disks": [{"name": "root", "size": 1 << 30}], "protected": true});
            world.create::<Vm>(name, spec).unwrap();
            let old = world.get::<Vm>(name);
            let mut new = old.clone();
            new.meta.labels.insert("tier".into(), "db".into());
            world.submit(|request| Vm::update(request, &old, new)).unwrap();
        }
        world.run_event_driven();
        let (failing, unbootable) = (BTreeSet::new(), BTreeSet::new());
        Self { world, failing, unbootable, usage: 0, stalled: None, work: Vec::new() }
    }

    /// Runs the control loop and the agents until both are idle.
    pub fn settle(&mut self) {
        for _ in 0..256 {
            self.world.run_event_driven();
            if !(self.work_on_backup() || self.work_on_job() || self.work_on_boot_test()) {
                return;
            }
        }
        panic!("the backup work does not end");
    }

    /// Like [`Self::settle`], but backups and boot tests do not finish.
    pub fn finish_jobs(&mut self) {
        self.world.run_event_driven();
        while self.work_on_job() {
            self.world.run_event_driven();
        }
    }

    /// Advances the clock, and reconciles one object only when it asked to be woken.
    pub fn run_until<K: Kind>(&mut self, name: &str, time: &str) {
        let end: Time = time.parse().unwrap();
        let object_key = Key::from(self.world.key::<K>(name));
        loop {
            self.settle();
            let plan = plan_object(&self.world.snapshot(), &object_key, self.world.now);
            if plan.txn.is_some() {
                self.world.plan(&object_key);
                continue;
            }
            let Some(wake) = plan.wake.filter(|wake| *wake <= end) else { break };
            self.world.now = wake;
        }
        self.world.now = end;
    }

    /// The events of one kind.
    pub fn events(&self, kind: &str) -> Vec<String> {
        let (all, marker) = (self.world.events(), format!(" {kind}: "));
        all.lines().filter_map(|line| Some(line.split_once(&marker)?.1.to_owned())).collect()
    }

    /// The alert rules of backups and DR plans that have a finding.
    pub fn alerts(&self) -> Vec<&'static str> {
        let (state, now) = (self.world.snapshot(), self.world.now);
        let rules = built_in::ALL.iter().filter(|rule| {
            (rule.name.starts_with("backup-") || rule.name.starts_with("dr-"))
                && matches!(rule.check, Check::State(check) if !check(&state, now).is_empty())
        });
        rules.map(|rule| rule.name).collect()
    }

    fn work_on_backup(&mut self) -> bool {
        let mut backups = self.world.list::<Backup>().into_iter();
        let Some(backup) = backups.find(|it| it.status.location.is_some()) else { return false };
        let backup_key = self.world.key::<Backup>(backup.name());
        if backup.meta.deleting.is_some() {
            self.world.report(&backup_key, key::CLEANED, &json!({}));
            return true;
        }
        self.work.push(format!("back up {}", backup.spec.vm));
        if self.failing.contains(backup.spec.vm.as_str()) {
            self.world.report(&backup_key, "error", &Error::unavailable("the disk is on fire"));
            return true;
        }
        let vm = self.world.get::<Vm>(backup.spec.vm.as_str());
        let data = self.backup_data(&backup, &vm);
        let definition = VmDefinition { spec: vm.spec, labels: vm.meta.labels };
        self.world.report(&backup_key, DEFINITION, &definition);
        self.world.report(&backup_key, "data", &data);
        true
    }

    fn backup_data(&self, backup: &Object<Backup>, vm: &Object<Vm>) -> Value {
        let volume = self.world.get::<Volume>(vm.spec.disks[0].volume.as_ref().unwrap().as_str());
        let disk = json!({"name": "root", "volume_uid": volume.meta.uid, "size": 1 << 30,
            "format": "qcow2", "pool": "default"});
        let predecessors = &backup.status.source.as_ref().unwrap().predecessors;
        json!({"id": backup.meta.uid, "vm_uid": vm.meta.uid, "taken": self.world.now,
            "consistency": "crash", "disks": [disk], "read": 0, "stored": 1 << 20,
            "duration_ms": 0, "predecessors": predecessors})
    }

    fn work_on_job(&mut self) -> bool {
        let mut jobs = self.world.list::<BackupJob>().into_iter();
        let Some(job) = jobs
            .find(|job| job.status.result.is_none() && Some(job.spec.operation) != self.stalled)
        else {
            return false;
        };
        if job.spec.operation != BackupOperation::Scan {
            self.work.push(format!("{:?} {}", job.spec.operation, job.spec.repository));
        }
        let result = json!({"finished": self.world.now, "usage": self.usage});
        self.world.report(&self.world.key::<BackupJob>(job.name()), "result", &result);
        true
    }

    fn work_on_boot_test(&mut self) -> bool {
        let mut tests = self.world.list::<BootTest>().into_iter();
        let Some(test) = tests.find(|test| test.status.location.is_some()) else { return false };
        let original = test.status.source.as_ref().unwrap().vm.as_str();
        let guest = self.world.get::<Vm>(test.status.guest.as_ref().unwrap().vm.as_str());
        let nics = guest.spec.nics.unwrap_or_default();
        let networks: Vec<_> = nics.iter().filter_map(|nic| nic.network.as_ref()).collect();
        let is_labelled = guest.meta.labels.contains_key("tier");
        self.work.push(format!("boot {original} on {networks:?}, labelled: {is_labelled}"));
        let signal = (!self.unbootable.contains(original)).then_some("guest_agent");
        self.world.advance_clock(10);
        let probe = json!({"signal": signal, "boot_ms": 10_000});
        self.world.report(&self.world.key::<BootTest>(test.name()), "probe", &probe);
        true
    }
}

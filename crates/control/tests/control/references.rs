//! No reference passes to another object of the same name. The cases come from the kind
//! descriptors, so a new reference fails here until it has an example.

mod examples;

use novacron_control::identity::token;
use novacron_control::rename::rename;
use novacron_control::site;
use novacron_model::kind::{OnDelete, Reference};
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::{self as model, Bytes, KindId, Name, Result, Scope, key};
use novacron_store::{Put, Txn};
use serde_json::{Value, json};

use super::backup_fixture::Site;
use super::fixture::error_text;

/// References that only the server writes. The tests of their kinds cover them.
const WRITTEN_BY_SERVER: [(KindId, &str); 8] = [
    (KindId::Port, "vm"),
    (KindId::Port, "network"),
    (KindId::Port, "security_groups"),
    (KindId::DiscoveredVm, "hypervisor"),
    (KindId::Vm, "remote.hypervisor"),
    (KindId::Image, "source.vm.vm"),
    (KindId::BootTest, "plan"),
    (KindId::DrPlan, "replication"),
];

/// Calls a generic method of the world for a kind that is known only at run time.
macro_rules! with_kind {
    ($kind:expr, $world:expr, $method:ident $arguments:tt) => {
        with_kind!(
            $kind, $world, $method $arguments;
            Vm Template Group Profile DeviceClass Hypervisor ScalingGroup Pool Image Volume Snapshot
            TieringPolicy Repository BackupKey Backup BootTest BackupPolicy BackupJob DrPlan Network
            SecurityGroup AddressPool FloatingIp LoadBalancer Organization Project User Role Token
            Grant Provider BulkImport Uplink Site Replication
        )
    };
    ($kind:expr, $world:expr, $method:ident $arguments:tt; $($name:ident)*) => {
        match $kind {
            $(KindId::$name => $world.$method::<model::$name> $arguments,)*
            other => panic!("{other:?} is not listed"),
        }
    };
}

/// An object that names the object `target`.
struct Case {
    site: Site,
    reference: &'static Reference,
    /// The kind and the UID of the object that has the reference.
    referrer: (KindId, Value),
}

impl Case {
    fn new(kind: KindId, reference: &'static Reference) -> Result<Self> {
        let mut specs = examples::specs_for(kind).into_iter();
        let mut spec = specs.find(|spec| !reference.names(spec).is_empty()).expect("an example");
        set_names(&mut spec, &reference.path.split('.').collect::<Vec<_>>(), "target");
        let mut case = Self { site: Site::new(&[]), reference, referrer: (kind, Value::Null) };
        let name = match kind {
            KindId::Snapshot => "target.referrer",
            KindId::Grant => "0190a0a0-0000-7000-8000-000000000001",
            _ => "referrer",
        };
        if kind == KindId::Project {
            // Its network is inside it.
            case.create(kind, name, &json!({}))?;
            case.site.world.project_name = name;
            case.create_targets(kind, &spec)?;
            case.site.world.set::<model::Project>(name, &spec)?;
        } else {
            case.create(kind, name, &spec)?;
        }
        let naming = |record: &Value| reference.names(&record["spec"]).contains(&"target");
        let referrer = case.records(kind).into_iter().find(naming).expect("the referrer");
        case.referrer.1 = referrer["meta"]["uid"].clone();
        Ok(case)
    }

    fn records(&self, kind: KindId) -> Vec<Value> {
        let (state, prefix) = (self.site.world.snapshot(), format!("{}/", kind.name()));
        let specs = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
        specs.map(|record| serde_json::from_str(record.value.get()).unwrap()).collect()
    }

    fn exists(&self, kind: KindId, name: &str) -> bool {
        let scope =
            (kind.info().scope == Scope::Project).then(|| self.site.world.project().meta.uid);
        let prefix = key::prefix_of(kind.name(), kind.info().scope, scope);
        self.site.world.snapshot().get(&format!("{prefix}{name}")).is_some()
    }

    fn create_targets(&mut self, kind: KindId, spec: &Value) -> Result<()> {
        for reference in kind.descriptor().references {
            for name in reference.names(spec) {
                self.create_target(reference, name)?;
            }
        }
        Ok(())
    }

    fn create_target(&mut self, reference: &Reference, name: &str) -> Result<()> {
        match reference.target {
            kind if self.exists(kind, name) => {}
            KindId::Image if reference.path.contains("cdroms") => {
                self.site.world.image_of_kind(name, "iso", Bytes(0));
            }
            KindId::Image => self.site.world.image(name, Some(1)),
            KindId::Vm if self.referrer.0 == KindId::FloatingIp => {
                self.create(KindId::Vm, name, &json!({"nics": [{"network": "other"}]}))?;
            }
            kind => self.create(kind, name, &examples::specs_for(kind)[0])?,
        }
        Ok(())
    }

    fn create(&mut self, kind: KindId, name: &str, spec: &Value) -> Result<()> {
        self.create_targets(kind, spec)?;
        let count = self.records(kind).len().to_string();
        let spec = spec.to_string().replace("NAME", name).replace("COUNT", &count);
        let spec: Value = serde_json::from_str(&spec).unwrap();
        let world = &mut self.site.world;
        if kind == KindId::Token {
            let meta = DraftMeta { name: name.to_owned(), ..DraftMeta::default() };
            let draft = Draft { meta, spec: serde_json::from_value(spec).unwrap() };
            world.submit(|request| token::issue(request, draft, name))?;
        } else if kind == KindId::Site {
            let meta = DraftMeta { name: name.to_owned(), ..DraftMeta::default() };
            let draft = Draft { meta, spec: serde_json::from_value(spec).unwrap() };
            world.submit(|request| site::create(request, draft, &site::SiteIdentity::default()))?;
        } else {
            with_kind!(kind, world, create(name, spec))?;
        }
        if kind == KindId::Repository {
            let check = json!({"node": "n1", "generation": 1});
            world.report(&world.key::<model::Repository>(name), "check", &check);
        }
        self.site.settle();
        Ok(())
    }

    fn delete(&mut self, kind: KindId, name: &str) -> Result<()> {
        with_kind!(kind, self.site.world, delete(name, false))?;
        self.site.settle();
        Ok(())
    }

    fn referrer(&self) -> Option<Value> {
        let (kind, uid) = &self.referrer;
        self.records(*kind).into_iter().find(|record| record["meta"]["uid"] == *uid)
    }

    fn names(&self, name: &str) -> bool {
        self.referrer().is_some_and(|record| self.reference.names(&record["spec"]).contains(&name))
    }

    /// Removes the bindings, as in the state of release 0.2.0.
    fn unbind(&mut self) {
        let state = self.site.world.snapshot();
        let prefix = format!("{}/", self.referrer.0.name());
        let puts = state.scan(&prefix, &prefix).map(|record| {
            let rows = record.index.iter().filter(|(name, _)| name != "refers-to").cloned();
            Put {
                key: record.key.clone(),
                value: (*record.value).to_owned(),
                index: rows.collect(),
            }
        });
        self.site.world.commit(&Txn { puts: puts.collect(), ..Txn::new() }).unwrap();
    }

    fn delete_and_create_again(mut self) -> std::result::Result<(), String> {
        let Reference { target, on_delete, .. } = *self.reference;
        match (self.delete(target, "target"), on_delete) {
            (Err(error), OnDelete::Keep | OnDelete::Detach | OnDelete::Cascade) => {
                Err(format!("the deletion is refused: {error}"))
            }
            (Err(_), _) => {
                let referrer = self.referrer().ok_or("the referrer is gone")?;
                let name = referrer["meta"]["name"].as_str().unwrap();
                let deleted = self.delete(self.referrer.0, name);
                let deleted = deleted.and_then(|()| self.delete(target, "target"));
                deleted.map_err(|error| format!("the unused target cannot be deleted: {error}"))
            }
            (Ok(()), OnDelete::Restrict) => Err("the deletion is not refused".to_owned()),
            (Ok(()), _) if self.exists(target, "target") => Err("the target stays".to_owned()),
            (Ok(()), _) => self.create_again(),
        }
    }

    fn rename_and_create_again(mut self) -> std::result::Result<(), String> {
        let (kind, new) = (self.reference.target, Name::new("renamed").unwrap());
        if self.site.world.submit(|request| rename(request, kind, "target", &new)).is_err() {
            return Ok(());
        }
        self.site.settle();
        if self.reference.on_delete != OnDelete::Keep && !self.names("renamed") {
            return Err("the reference does not follow the rename".to_owned());
        }
        self.create_again()
    }

    fn create_again(mut self) -> std::result::Result<(), String> {
        let reference = self.reference;
        self.create_target(reference, "target").map_err(|error| error.to_string())?;
        if reference.on_delete != OnDelete::Keep && self.names("target") {
            return Err("a new object of the same name takes the target's place".to_owned());
        }
        Ok(())
    }
}

fn set_names(value: &mut Value, path: &[&str], name: &str) {
    match (value, path) {
        (Value::Array(items), _) => items.iter_mut().for_each(|item| set_names(item, path, name)),
        (value, [field, rest @ ..]) => set_names(&mut value[*field], rest, name),
        (value, []) => *value = name.into(),
    }
}

fn assert_every_reference(check: impl Fn(Case) -> std::result::Result<(), String>) {
    let mut problems = Vec::new();
    for kind in KindId::all() {
        for reference in kind.descriptor().references {
            // Nodes join and leave instead.
            if reference.target == KindId::Node
                || WRITTEN_BY_SERVER.contains(&(kind, reference.path))
            {
                continue;
            }
            let case = Case::new(kind, reference).map_err(|error| format!("no example: {error}"));
            let problem = case.and_then(&check).err();
            problems.extend(problem.map(|text| format!("{kind:?} {}: {text}", reference.path)));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn a_new_object_does_not_take_the_place_of_a_deleted_one() {
    assert_every_reference(Case::delete_and_create_again);
}

#[test]
fn a_new_object_does_not_take_the_place_of_a_renamed_one() {
    assert_every_reference(Case::rename_and_create_again);
}

#[test]
fn references_that_an_older_release_stored_are_bound_too() {
    assert_every_reference(|mut case| {
        case.unbind();
        let world = &mut case.site.world;
        if let Some(txn) = novacron_control::audit(&world.snapshot(), world.now).txn {
            world.commit(&txn).unwrap();
        }
        case.delete_and_create_again()
    });
}

#[test]
fn a_new_reference_and_the_deletion_of_its_target_do_not_both_commit() {
    let mut world = Site::new(&[]).world;
    world.create::<model::Network>("other", json!({"kind": "user"})).unwrap();
    let plan = json!({"repository": "vault", "vms": [{"name": "web"}],
        "networks": [{"from": "lan", "to": "other"}]});
    let creation = world.admit_create::<model::DrPlan>("plan", plan).unwrap();
    let mut deleted_first = world.fork();
    deleted_first.delete::<model::Network>("other", false).unwrap();
    assert!(deleted_first.commit(&creation.txn).is_err());

    world.stale_snapshot = Some(world.snapshot());
    world.commit(&creation.txn).unwrap();
    assert!(world.delete::<model::Network>("other", false).is_err());
    world.stale_snapshot = None;
    let error = error_text(world.delete::<model::Network>("other", false));
    assert!(error.contains("is used by DR plan \"plan\""), "{error}");
}

#[test]
fn a_tiering_policy_whose_project_an_older_release_deleted_is_suspended() {
    let mut world = Site::new(&[]).world;
    world.create::<model::Project>("team", json!({})).unwrap();
    let spec = json!({"projects": ["team"], "apply": true});
    world.create::<model::TieringPolicy>("cool", spec).unwrap();
    let state = world.snapshot();
    let project = state.object_records(&world.key::<model::Project>("team"));
    let deletes = project.iter().map(|record| record.key.clone()).collect();
    world.commit(&Txn { deletes, ..Txn::new() }).unwrap();
    world.commit(&novacron_control::audit(&world.snapshot(), world.now).txn.unwrap()).unwrap();
    assert!(!world.get::<model::TieringPolicy>("cool").spec.apply);
    assert!(world.events().contains("no longer applies its plan"), "{}", world.events());
}

//! `POST …/{name}/{verb}`: dispatches a verb and its body to its admission function in `control`.

use novacron_access::AccessScope;
use novacron_control::autoscaling::template;
use novacron_control::backup::{dr_plan, pin, policy, restore};
use novacron_control::cluster::bmc::{checks, power};
use novacron_control::cluster::{fence, maintenance, member, node};
use novacron_control::compute::import::bulk;
use novacron_control::compute::{hypervisor, vm};
use novacron_control::identity::user;
use novacron_control::network::uplink;
use novacron_control::storage::replication::verbs as replicas;
use novacron_control::storage::{archive, encryption};
use novacron_control::{Admitted, Request, rename, site, task};
use novacron_model::AlertRoute;
use novacron_model::Volume;
use novacron_model::autoscaling::template::LaunchRequest;
use novacron_model::backup::dr_plan::{DrMode, DrRequest};
use novacron_model::backup::restore::{BackupAttachRequest, BackupRestoreRequest};
use novacron_model::cluster::bmc::power::PowerOffRequest;
use novacron_model::compute::bulk_import::{
    CutoverRequest, ImportStartRequest, ImportTestRequest, RollbackRequest,
};
use novacron_model::compute::hypervisor::{AdoptRequest, Hypervisor, ReleaseRequest};
use novacron_model::identity::session::ResetPassword;
use novacron_model::request::{DrainRequest, RenameRequest, RestoreRequest, StopRequest};
use novacron_model::storage::archive::{ArchiveRequest, RecallRequest};
use novacron_model::tenancy::project;
use novacron_model::{
    Backup, BackupKey, BackupPolicy, Bmc, BulkImport, DrPlan, Error, Kind, KindId, Member, Name,
    Node, Object, Project, Replication, Site, Snapshot, Task, User, Vm, standard_names,
};
use novacron_store::object::{self, expect};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::audit::AuditedAction;
use crate::auth::Caller;
use crate::authz::requirements::Requirement;
use crate::authz::{self, visibility};
use crate::backup;
use crate::compute::sources;
use crate::endpoints::objects;
use crate::identity::links;
use crate::problem::ApiResult;
use crate::resource::{self, RenderedObject, Target, body, commit};
use crate::route_table::{self, Row, Verb, VerbResponse};
use crate::state::Api;

/// Executes a verb and returns its task, or the object if there is no task.
pub async fn perform(
    api: &Api,
    caller: &Caller,
    row: &Row,
    verb: &Verb,
    target: Target<'_>,
    mut body: Value,
) -> ApiResult<RenderedObject> {
    row.ops.check_name(target.name)?;
    visibility::authorize_object(api, caller, row, verb.name, target)?;
    if let Some(schema) = verb.body {
        standard_names::use_released(&(schema.name)(), "", &mut body)?;
    }
    if (row.kind, verb.name) == (Vm::KIND, "restore") {
        authorize_restore(api, caller, target, &mut body)?;
    }

    let mut command = VerbCommand::read(row.kind, verb.name, &body)?;
    match &mut command {
        // These respond with neither the object nor a task.
        VerbCommand::ResetPassword(reset) => {
            return links::invite(api, caller, target, reset).await;
        }
        VerbCommand::ExportBackupKey => return backup::keys::export(api, caller, target).await,
        VerbCommand::PreviewPrune => return preview_prune(api, target),

        // These first need I/O, the caller's permissions or randomness, which admission lacks.
        VerbCommand::Import(ImportVerb::Start(_, inspection)) => {
            let state = api.store.snapshot();
            let plan = expect(&state, resource::scope_uid(&state, target.project)?, target.name)?;
            *inspection = sources::inspect_plan(api, &plan).await?;
        }
        VerbCommand::Launch(LaunchRequest { node: Some(node), .. }) => {
            let draft = serde_json::json!({"spec": {"initial_node": node}});
            visibility::authorize_create(api, caller, &route_table::row_of(Vm::KIND), &draft)?;
        }
        VerbCommand::RunDrPlan(DrMode::Failover, _) => authorize_failover(api, caller, target)?,
        VerbCommand::RestoreBackup(BackupRestoreRequest {
            target_project: Some(other), ..
        }) => {
            authorize_restore_into(api, caller, other.as_str())?;
        }
        VerbCommand::ArchiveVolume(body) => {
            let key = body.key.clone();
            backup::keys::generate_default(api, caller, target.project, key.as_str(), |request| {
                command.admit(request, target.name)
            })
            .await?;
        }
        _ => {}
    }

    // Tasks are project-scoped, even those for cluster-scoped objects.
    let task_project = (verb.response == VerbResponse::Task).then_some(project::DEFAULT);
    let project = target.project.or(command.project()).or(task_project);
    let audited =
        AuditedAction { kind: row.kind, scope: row.scope, verb: verb.name, name: target.name };
    let ((), task) = commit::admitted(api, caller, audited, project, |request| {
        Ok((command.admit(request, target.name)?, ()))
    })
    .await?;

    if let VerbCommand::Rename(kind, new) = &command {
        let name = rename::new_name(*kind, target.name, new);
        let renamed = Target { project: target.project, name: &name };
        return resource::get(api, &api.store.snapshot(), row, renamed);
    }
    match (verb.response, task) {
        (VerbResponse::Task, Some(task)) => {
            objects::task(api, command.target_project().or(project), &task.to_string())
        }
        (VerbResponse::Task, None) if row.kind == Task::KIND => {
            objects::task(api, target.project, target.name)
        }
        _ => resource::get(api, &api.store.snapshot(), row, target),
    }
}

/// Restoring hardware edits the VM, and restoring memory also starts it. This writes the default of
/// `memory` into the body, so that admission does only what was authorized.
fn authorize_restore(
    api: &Api,
    caller: &Caller,
    target: Target<'_>,
    body: &mut Value,
) -> ApiResult<()> {
    let state = api.store.snapshot();
    let Some(granted) = authz::caller_permissions(&state, caller) else { return Ok(()) };

    let mut restore: RestoreRequest = body::strict(body)?;
    let name = format!("{}.{}", target.name, restore.snapshot);
    let project = resource::scope_uid(&state, target.project)?;
    let snapshot = object::get::<Snapshot>(&state, project, &name)?;
    let memory = *restore.memory.get_or_insert(snapshot.is_some_and(|found| found.spec.memory));
    *body = serde_json::json!(restore);

    let scope = AccessScope::Project(target.project.unwrap_or_default());
    for (verb, is_needed) in [("update", restore.hardware || memory), ("start", memory)] {
        if is_needed {
            let permission = visibility::permission(Vm::KIND, verb)?;
            authz::require_permission(caller, &granted, permission, scope)?;
        }
    }
    Ok(())
}

/// A restore into another project needs the same permission there.
fn authorize_restore_into(api: &Api, caller: &Caller, project: &str) -> ApiResult<()> {
    let permission = visibility::permission(Backup::KIND, "restore")?;
    authz::check_requirement(api, caller, Some(Requirement::InProject(permission)), Some(project))
}

/// After the failover of a replication, this site sends the VMs that its selector matches.
fn authorize_failover(api: &Api, caller: &Caller, target: Target<'_>) -> ApiResult<()> {
    let state = api.store.snapshot();
    let Some(granted) = authz::caller_permissions(&state, caller) else { return Ok(()) };
    let project = resource::scope_uid(&state, target.project)?;
    if expect::<DrPlan>(&state, project, target.name)?.spec.replication.is_none() {
        return Ok(());
    }

    let scope = AccessScope::Project(target.project.unwrap_or_default());
    authz::require_permission(
        caller,
        &granted,
        visibility::permission(Vm::KIND, "export")?,
        scope,
    )?;
    Ok(())
}

fn preview_prune(api: &Api, target: Target<'_>) -> ApiResult<RenderedObject> {
    let state = api.store.snapshot();
    let project = object::expect::<Project>(&state, None, target.project.unwrap_or_default())?;
    let found = object::expect::<BackupPolicy>(&state, Some(project.meta.uid), target.name)?;
    let json = resource::to_json(&policy::preview_prune(&state, &found, crate::entropy::now())?)?;
    Ok(RenderedObject { meta: found.meta, json })
}

type MemberVerb = fn(&mut Request<'_>, &Object<Member>) -> novacron_model::Result<Admitted>;

type NodeVerb =
    dyn Fn(&mut Request<'_>, &Object<Node>) -> novacron_model::Result<Admitted> + Send + Sync;

type BmcVerb =
    dyn Fn(&mut Request<'_>, &Object<Bmc>) -> novacron_model::Result<Admitted> + Send + Sync;

type VolumeVerb =
    dyn Fn(&mut Request<'_>, &Object<Volume>) -> novacron_model::Result<Admitted> + Send + Sync;

type VmVerb =
    dyn Fn(&mut Request<'_>, &Object<Vm>) -> novacron_model::Result<Admitted> + Send + Sync;

/// A verb with its body, checked.
enum VerbCommand {
    Vm(Box<VmVerb>),
    Node(Box<NodeVerb>),
    Bmc(Box<BmcVerb>),
    Member(MemberVerb),
    /// Its response holds a secret that admission never sees.
    ResetPassword(ResetPassword),
    Rename(KindId, Name),
    RestoreBackup(BackupRestoreRequest),
    AttachBackup(BackupAttachRequest),
    MoveVolume(novacron_model::storage::volume_move::MoveRequest),
    /// Its response holds a secret.
    ExportBackupKey,
    PinBackup(bool),
    RunBackupPolicy,
    PruneBackupPolicy,
    /// It only reads.
    PreviewPrune,
    ArchiveVolume(ArchiveRequest),
    RecallVolume(RecallRequest),
    Volume(Box<VolumeVerb>),
    RunDrPlan(DrMode, DrRequest),
    EndDrTest,
    AllowStarts,
    DiscardWrites,
    AcknowledgeDepartures,
    UnlockUser,
    TrainModel,
    TestAlertRoute,
    RetryScalingGroup,
    RetryUplink,
    Launch(LaunchRequest),
    CancelTask,
    Adopt(AdoptRequest),
    Release(ReleaseRequest),
    Import(ImportVerb),
}

/// A verb of an import plan.
enum ImportVerb {
    /// With what the hypervisor reports, which admission cannot read itself.
    Start(ImportStartRequest, bulk::Inspection),
    Test(ImportTestRequest),
    Cutover(CutoverRequest),
    Rollback(RollbackRequest),
}

impl ImportVerb {
    fn read(verb: &str, body: &Value) -> ApiResult<Self> {
        Ok(match verb {
            "start" => Self::Start(body::strict(body)?, bulk::Inspection::default()),
            "test" => Self::Test(body::strict(body)?),
            "cutover" => Self::Cutover(body::strict(body)?),
            "rollback" => Self::Rollback(body::strict(body)?),
            _ => return Err(Error::internal(format!("verb {verb} has no handler")).into()),
        })
    }

    fn admit(&self, request: &mut Request<'_>, plan: &Object<BulkImport>) -> ApiResult<Admitted> {
        Ok(match self {
            Self::Start(body, inspection) => bulk::start(request, plan, inspection, *body),
            Self::Test(body) => bulk::test(request, plan, body),
            Self::Cutover(body) => bulk::cutover(request, plan, body),
            Self::Rollback(body) => bulk::rollback(request, plan, body),
        }?)
    }
}

fn no_handler(kind: &str, verb: &str) -> Error {
    Error::internal(format!("verb {verb} of {kind} has no handler"))
}

impl VerbCommand {
    /// Finds the command for a verb of a kind, and decodes its body.
    fn read(kind: &str, verb: &str, body: &Value) -> ApiResult<Self> {
        let without_body =
            |verb: fn(&mut Request<'_>, &Object<Vm>) -> novacron_model::Result<Admitted>| {
                Ok(Self::Vm(Box::new(verb)))
            };

        match (kind, verb) {
            (_, "rename") => {
                let body: RenameRequest = body::strict(body)?;
                Ok(Self::Rename(route_table::row_of(kind).id, body.name))
            }
            (Vm::KIND, "start") => without_body(vm::start),
            (Vm::KIND, "reset") => without_body(vm::reset),
            (Vm::KIND, "pause") => without_body(vm::pause),
            (Vm::KIND, "resume") => without_body(vm::resume),
            (Vm::KIND, "suspend") => without_body(vm::suspend),
            (Vm::KIND, "discard-saved-state") => without_body(vm::discard_saved_state),
            (Vm::KIND, "revert") => without_body(vm::revert),
            (Vm::KIND, "stop") => Self::on_vm(body, vm::stop),
            (Vm::KIND, "restart") => Self::on_vm(body, vm::restart),
            (Vm::KIND, "restore") => Self::on_vm(body, vm::restore),
            (Vm::KIND, "clone") => Self::on_vm(body, vm::clone),
            (Vm::KIND, "migrate") => Self::on_vm(body, vm::migrate),
            (Vm::KIND, "attach") => Self::on_vm(body, vm::attach),
            (Vm::KIND, "add-disk") => Self::on_vm(body, vm::add_disk),
            (novacron_model::Template::KIND, "launch") => Ok(Self::Launch(body::strict(body)?)),
            (Vm::KIND, "detach") => Self::on_vm(body, vm::detach),
            (Node::KIND | Bmc::KIND, _) => Self::read_for_host(kind, verb, body),
            (Member::KIND, "promote") => Ok(Self::Member(member::promote)),
            (Member::KIND, "demote") => Ok(Self::Member(member::demote)),
            (User::KIND, "reset-password") => Ok(Self::ResetPassword(body::strict(body)?)),
            (novacron_model::Model::KIND, "train") => Ok(Self::TrainModel),
            (User::KIND, "unlock") => Ok(Self::UnlockUser),
            (AlertRoute::KIND, "test") => Ok(Self::TestAlertRoute),
            (novacron_model::ScalingGroup::KIND, "retry") => Ok(Self::RetryScalingGroup),
            (novacron_model::Uplink::KIND, "retry") => Ok(Self::RetryUplink),
            (Volume::KIND, "move") => Ok(Self::MoveVolume(body::strict(body)?)),
            (Backup::KIND, "restore") => Ok(Self::RestoreBackup(body::strict(body)?)),
            (Backup::KIND, "attach") => Ok(Self::AttachBackup(body::strict(body)?)),
            (Volume::KIND, "archive") => Ok(Self::ArchiveVolume(body::strict(body)?)),
            (Volume::KIND, "recall") => Ok(Self::RecallVolume(body::strict(body)?)),
            (Volume::KIND, "move-replica") => Self::on_volume(body, replicas::move_replica),
            (Volume::KIND, "promote") => Self::on_volume(body, replicas::promote),
            (Volume::KIND, "verify") => Ok(Self::Volume(Box::new(replicas::verify))),
            (Volume::KIND, "rotate-key") => Ok(Self::Volume(Box::new(encryption::rotate_key))),
            (Backup::KIND, "pin" | "unpin") => Ok(Self::PinBackup(verb == "pin")),
            (BackupPolicy::KIND, "prune") => Ok(Self::PruneBackupPolicy),
            (BackupPolicy::KIND, "preview-prune") => Ok(Self::PreviewPrune),
            (BackupKey::KIND, "export") => Ok(Self::ExportBackupKey),
            (BackupPolicy::KIND, "run") => Ok(Self::RunBackupPolicy),
            (DrPlan::KIND, "test") => Ok(Self::RunDrPlan(DrMode::Test, body::strict(body)?)),
            (DrPlan::KIND, "failover") => {
                Ok(Self::RunDrPlan(DrMode::Failover, body::strict(body)?))
            }
            (DrPlan::KIND, "end-test") => Ok(Self::EndDrTest),
            (Site::KIND, "allow-starts") => Ok(Self::AllowStarts),
            (Replication::KIND, "discard") => Ok(Self::DiscardWrites),
            (Replication::KIND, "acknowledge") => Ok(Self::AcknowledgeDepartures),
            (BulkImport::KIND, _) => Ok(Self::Import(ImportVerb::read(verb, body)?)),
            (Task::KIND, "cancel") => Ok(Self::CancelTask),
            (Hypervisor::KIND, "adopt") => Ok(Self::Adopt(body::strict(body)?)),
            (Hypervisor::KIND, "release") => Ok(Self::Release(body::strict(body)?)),
            _ => Err(no_handler(kind, verb).into()),
        }
    }

    /// The verbs of a node and of its BMC.
    fn read_for_host(kind: &str, verb: &str, body: &Value) -> ApiResult<Self> {
        match (kind, verb) {
            (Node::KIND, "stop-guests") => {
                let body: StopRequest = body::strict(body)?;
                Ok(Self::Node(Box::new(move |request, node| {
                    node::stop_guests(request, node, &body)
                })))
            }
            (Node::KIND, "drain") => {
                let body: DrainRequest = body::strict(body)?;
                Ok(Self::Node(Box::new(move |request, node| {
                    maintenance::drain(request, node, &body)
                })))
            }
            (Node::KIND, "restore") => {
                let body = body::strict(body)?;
                Ok(Self::Node(Box::new(move |request, node| {
                    maintenance::restore_with(request, node, body)
                })))
            }
            (Node::KIND, "forget-disks") => Ok(Self::Node(Box::new(node::forget_disks))),
            (Node::KIND, "fence") => Ok(Self::Node(Box::new(fence::fence))),
            (Node::KIND, "start-guests") => Ok(Self::Node(Box::new(node::start_guests))),
            (Bmc::KIND, "check") => Ok(Self::Bmc(Box::new(checks::request_check))),
            (Bmc::KIND, "power-on") => Ok(Self::Bmc(Box::new(power::power_on))),
            (Bmc::KIND, "power-off") => Self::on_bmc(body, power::power_off),
            (Bmc::KIND, "power-cycle") => Self::on_bmc(body, power::power_cycle),
            _ => Err(no_handler(kind, verb).into()),
        }
    }

    fn on_vm<T: DeserializeOwned + Send + Sync + 'static>(
        body: &Value,
        verb: fn(&mut Request<'_>, &Object<Vm>, &T) -> novacron_model::Result<Admitted>,
    ) -> ApiResult<Self> {
        let body: T = body::strict(body)?;
        Ok(Self::Vm(Box::new(move |request, vm| verb(request, vm, &body))))
    }

    fn on_volume<T: DeserializeOwned + Send + Sync + 'static>(
        body: &Value,
        verb: fn(&mut Request<'_>, &Object<Volume>, &T) -> novacron_model::Result<Admitted>,
    ) -> ApiResult<Self> {
        let body: T = body::strict(body)?;
        Ok(Self::Volume(Box::new(move |request, volume| verb(request, volume, &body))))
    }

    fn on_bmc(
        body: &Value,
        verb: fn(
            &mut Request<'_>,
            &Object<Bmc>,
            PowerOffRequest,
        ) -> novacron_model::Result<Admitted>,
    ) -> ApiResult<Self> {
        let body = body::strict(body)?;
        Ok(Self::Bmc(Box::new(move |request, bmc| verb(request, bmc, body))))
    }

    /// The project that a verb of a cluster-scoped object changes.
    fn project(&self) -> Option<&str> {
        match self {
            Self::Adopt(AdoptRequest { project, .. })
            | Self::Release(ReleaseRequest { project, .. }) => Some(project.as_str()),
            _ => None,
        }
    }

    /// The project that gets the verb's task, if that is not the project of its object.
    fn target_project(&self) -> Option<&str> {
        let Self::RestoreBackup(body) = self else { return None };
        Some(body.target_project.as_ref()?.as_str())
    }

    /// Calls the verb's admission function on the named object.
    fn admit(&self, request: &mut Request<'_>, name: &str) -> ApiResult<Admitted> {
        let state = request.state;
        let scope = request.project.map(|project| project.meta.uid);

        match self {
            Self::Vm(verb) => {
                let vm = object::expect::<Vm>(request.state, scope, name)?;
                Ok(verb(request, &vm)?)
            }
            Self::Node(verb) => {
                let node = object::expect::<Node>(request.state, None, name)?;
                hypervisor::check_local(&node)?;
                Ok(verb(request, &node)?)
            }
            Self::Bmc(verb) => Ok(verb(request, &expect(state, None, name)?)?),
            Self::Member(verb) => Ok(verb(request, &object::expect(state, None, name)?)?),
            Self::Import(verb) => verb.admit(request, &expect(state, scope, name)?),
            Self::Adopt(body) => Ok(vm::remote::adopt(request, name, body)?),
            Self::Release(body) => Ok(vm::remote::release(request, name, body)?),
            Self::Rename(kind, new) => Ok(rename::rename(request, *kind, name, new)?),
            Self::RetryScalingGroup => {
                let group = object::expect(request.state, scope, name)?;
                Ok(novacron_control::autoscaling::group::retry(request, &group)?)
            }
            Self::RetryUplink => Ok(uplink::retry(request, &expect(state, None, name)?)?),
            Self::Launch(body) => {
                Ok(template::launch(request, &expect(state, scope, name)?, body)?)
            }
            Self::TestAlertRoute => {
                let route = object::expect::<AlertRoute>(request.state, scope, name)?;
                Ok(novacron_control::monitoring::route::test(request, &route)?)
            }
            Self::TrainModel => {
                let model = object::expect(request.state, None, name)?;
                Ok(novacron_control::learned_model::train(request, &model)?)
            }
            Self::UnlockUser => Ok(user::account::unlock(request, &expect(state, None, name)?)?),
            Self::MoveVolume(body) => {
                let volume = object::expect(request.state, scope, name)?;
                Ok(novacron_control::storage::volume_move::start(request, &volume, body)?)
            }
            Self::AttachBackup(body) => {
                Ok(restore::attach(request, &expect(state, scope, name)?, body)?)
            }
            Self::ArchiveVolume(body) => {
                Ok(archive::start(request, &expect(state, scope, name)?, body)?)
            }
            Self::RecallVolume(body) => {
                Ok(archive::recall(request, &expect(state, scope, name)?, *body)?)
            }
            Self::Volume(verb) => Ok(verb(request, &expect(state, scope, name)?)?),
            Self::PinBackup(pinned) => {
                Ok(pin::set(request, &expect(state, scope, name)?, *pinned)?)
            }
            Self::RunBackupPolicy => Ok(policy::run_now(request, &expect(state, scope, name)?)?),
            Self::PruneBackupPolicy => {
                Ok(policy::prune_now(request, &expect(state, scope, name)?)?)
            }
            Self::RunDrPlan(mode, body) => {
                Ok(dr_plan::start(request, &expect(state, scope, name)?, *mode, *body)?)
            }
            Self::EndDrTest => Ok(dr_plan::end_test(request, &expect(state, scope, name)?)?),
            Self::AllowStarts => Ok(site::allow_starts(request, &expect(state, scope, name)?)?),
            Self::DiscardWrites => {
                Ok(site::replication::discard(request, &expect(state, scope, name)?)?)
            }
            Self::AcknowledgeDepartures => {
                Ok(site::replication::acknowledge(request, &expect(state, scope, name)?)?)
            }
            Self::RestoreBackup(body) => {
                Ok(restore::restore(request, &expect(state, scope, name)?, body)?)
            }
            Self::ResetPassword(_) | Self::ExportBackupKey | Self::PreviewPrune => {
                Err(Error::internal("the verb is handled separately").into())
            }
            Self::CancelTask => Ok(task::cancel(request, &expect(state, scope, name)?)?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_verb_has_a_handler() {
        for row in route_table::rows() {
            for verb in row.verbs {
                let body = serde_json::json!({ "volume": "a", "snapshot": "a", "name": "a" });
                let command = VerbCommand::read(row.kind, verb.name, &body);
                let lost = command.is_err_and(|api_error| api_error.status.is_server_error());
                assert!(!lost, "{} {}", row.kind, verb.name);
            }
        }
    }
}

//! One job of an import: its connection to the hypervisor, its retries and its report.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use novacron_base::Backoff;
use novacron_driver::offline::OfflineDisks;
use novacron_driver::remote::{RemoteExport, RemoteHypervisor};
use novacron_model::compute::bulk_import::BulkImportSpec;
use novacron_model::compute::bulk_import::job::{
    BootResult, DiskCheckpoint, GrownDisk, ImportReport, JobResult, REPORTS, screenshot_key,
};
use novacron_model::compute::bulk_import::status::{ImportStep as Step, ImportedVm, VMS};
use novacron_model::compute::hypervisor::HypervisorState;
use novacron_model::compute::hypervisor::inventory::VmInfo;
use novacron_model::compute::hypervisor::source::SourceDisk;
use novacron_model::{BulkImport, Code, Error, Hypervisor, Object, Result, Vm, key};
use novacron_store::{CommitError, Key, Put, Snapshot, Txn, object, version};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{Instrument, info, warn};
use uuid::Uuid;

use super::{boot_probe, pass, power};
use crate::node::{Node, project_of};
use crate::report;

const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(15);
/// A job fails when it has made no progress for this long.
const RETRY_TIMEOUT: Duration = Duration::from_mins(10);
/// The same while the source is off and a rollback would bring it back.
const RETRY_TIMEOUT_WHILE_DOWN: Duration = Duration::from_mins(2);
/// Each snapshot stuns the source, so a job fails when this many have brought no progress.
const SNAPSHOTS_MAX: u32 = 3;
/// Hypervisors lock an account after a few failed logins.
const REJECTED_RETRY: Duration = Duration::from_mins(15);
const CONFLICT_DELAY: Duration = Duration::from_millis(10);

/// When a login was last rejected, by the UID and the generation of the hypervisor.
#[derive(Default)]
pub(crate) struct RejectedLogins(Mutex<BTreeMap<(Uuid, u64), (Instant, Error)>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct JobId {
    pub copy: Uuid,
    number: u64,
}

/// What a job that has succeeded tells the controller.
#[derive(Default)]
pub(super) struct Findings {
    pub grown: Vec<GrownDisk>,
    pub boot: Option<BootResult>,
    /// A PNG in base64.
    pub screenshot: Option<String>,
}

pub(super) struct Job {
    pub node: Arc<Node>,
    pub key: Key,
    plan_uid: Uuid,
    /// The plan's settings when the job began.
    pub spec: BulkImportSpec,
    /// The VM's section when the job began.
    pub entry: ImportedVm,
    number: u64,
    /// As it will be stored next.
    pub report: ImportReport,
    /// The source's disks before a conversion that this job has completed.
    pub converted_from: Option<Vec<SourceDisk>>,
    /// The snapshots that this job has taken since it last got further into a disk.
    pub snapshots_taken: u32,
}

/// Logs out when dropped, which also ends an export.
pub(super) struct Connection(pub Arc<dyn RemoteHypervisor>);

impl Connection {
    pub fn export(&self) -> Result<&dyn RemoteExport> {
        self.0
            .export()
            .ok_or_else(|| Error::unsupported("the hypervisor's driver cannot read disks"))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let driver = self.0.clone();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { driver.close().await }.in_current_span());
        }
    }
}

pub(super) fn is_transient(error: &Error) -> bool {
    matches!(error.code, Code::Unavailable | Code::Timeout | Code::PreconditionFailed)
}

fn copied_bytes(checkpoints: &[DiskCheckpoint]) -> u64 {
    checkpoints.iter().map(|checkpoint| checkpoint.copied.0).sum()
}

impl Job {
    /// The job that the plan has given to this node for the VM `entry`. Returns `None` if there is
    /// no such job, it already has a result, or the VM to import into has not been created yet.
    pub fn open(
        node: &Arc<Node>,
        key: &Key,
        plan: &Object<BulkImport>,
        entry: &ImportedVm,
    ) -> Option<Self> {
        let job = entry.job.as_ref().filter(|job| job.node == node.config.node)?;
        // The report carries what earlier jobs have done, such as the disks' checkpoints.
        let report = match plan.status.report(entry) {
            Some(report) => report.clone(),
            None => ImportReport::new(entry.name.clone(), entry.vm_uid?),
        };
        if report.result_of(job).is_some() {
            return None;
        }

        Some(Self {
            node: node.clone(),
            key: key.clone(),
            plan_uid: plan.meta.uid,
            spec: plan.spec.clone(),
            entry: entry.clone(),
            number: job.number,
            report,
            converted_from: None,
            snapshots_taken: 0,
        })
    }

    pub fn id(&self) -> JobId {
        JobId { copy: self.report.vm_uid, number: self.number }
    }

    /// Runs the job and stores its result.
    pub async fn run(mut self) {
        let step = self.entry.step;
        info!(vm = %self.entry.name, ?step, "starting an import job");
        let outcome = self.run_with_retries().await;
        match &outcome {
            Ok(_) => info!(vm = %self.entry.name, ?step, "the import job has succeeded"),
            Err(error) => warn!(vm = %self.entry.name, ?step, %error, "the import job has failed"),
        }

        let error = outcome.as_ref().err().cloned();
        let Findings { grown, boot, screenshot } = outcome.unwrap_or_default();
        let finished_at = self.node.now();
        self.report.result =
            Some(JobResult { number: self.number, finished_at, error, grown, boot });

        while let Err(error) = self.save_with(screenshot.as_deref()).await {
            if !is_transient(&error) {
                warn!(vm = %self.entry.name, %error, "cannot store the import job's result");
                break;
            }
            sleep(RETRY_MIN).await;
        }
        self.node.progress.clear(self.report.vm_uid);
    }

    /// Repeats the job after transient errors, until it has made no progress for too long.
    async fn run_with_retries(&mut self) -> Result<Findings> {
        // While the source is off, retries are downtime, so the job gives up sooner.
        let is_source_down =
            matches!(self.entry.step, Step::ShutDown | Step::FinalCopy | Step::Convert);
        let timeout = if is_source_down { RETRY_TIMEOUT_WHILE_DOWN } else { RETRY_TIMEOUT };
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let mut failing_since = None;

        loop {
            let before = self.report.disks.clone();
            let error = match self.attempt().await {
                Err(error) if is_transient(&error) => error,
                other => return other,
            };

            // Any change to a disk's checkpoint restarts the back-off and the timeout.
            if self.report.disks != before {
                backoff.reset();
                failing_since = None;
            }

            // An attempt may take a snapshot, which stuns the source, so their number is limited
            // too. Only copied bytes restart that count: every snapshot changes the checkpoint of a
            // fully copied disk, even while another disk keeps failing.
            if copied_bytes(&self.report.disks) != copied_bytes(&before) {
                self.snapshots_taken = 0;
            }

            let is_overdue = failing_since.get_or_insert_with(Instant::now).elapsed() >= timeout;
            if is_overdue || self.snapshots_taken >= SNAPSHOTS_MAX {
                return Err(error);
            }

            warn!(vm = %self.entry.name, %error, "a step of an import failed; retrying");
            self.show(&format!("trying again after an error: {error}"));
            sleep(backoff.next_delay()).await;
        }
    }

    /// Makes one attempt at the job's step. Each step but the boot test connects to the source's
    /// hypervisor.
    async fn attempt(&mut self) -> Result<Findings> {
        if self.entry.step == Step::Test {
            return Ok(boot_probe::run(self).await);
        }

        let name = self.spec.hypervisor.as_str();
        let hypervisor = object::expect::<Hypervisor>(&self.node.store.snapshot(), None, name)?;
        let connection = self.connect(&hypervisor).await?;

        let done = |()| Findings::default();
        let result = match self.entry.step {
            Step::Copy | Step::Prepare => Box::pin(pass::while_running(self, &connection)).await,
            Step::FinalCopy => Box::pin(pass::while_stopped(self, &connection)).await,
            Step::Convert => Box::pin(pass::convert(self, &connection)).await.map(done),
            Step::ShutDown => power::shut_down(self, &connection).await.map(done),
            Step::StartSource => power::start_source(self, &connection).await.map(done),
            // This is `Step::CleanUp`; the remaining steps give a node no job.
            _ => pass::clean_up(self, &connection).await.map(done),
        };

        // Repeated failed logins lock the account. `connect` therefore returns this error for a
        // while, unless the hypervisor's settings change.
        if let Err(error) = &result
            && error.code == Code::Unauthenticated
        {
            let id = (hypervisor.meta.uid, hypervisor.meta.generation);
            self.node.rejected_logins.0.lock().insert(id, (Instant::now(), error.clone()));
        }
        result
    }

    /// Logs in, unless the login is known to be rejected: another attempt could lock the account.
    async fn connect(&self, hypervisor: &Object<Hypervisor>) -> Result<Connection> {
        let rejection = {
            let mut rejected = self.node.rejected_logins.0.lock();
            rejected.retain(|_, (time, _)| time.elapsed() < REJECTED_RETRY);
            rejected.get(&(hypervisor.meta.uid, hypervisor.meta.generation)).cloned()
        };
        if let Some((_, error)) = rejection {
            return Err(error);
        }

        if hypervisor.status.state == HypervisorState::Unreachable
            && let Some(connection) = &hypervisor.status.connection
            && let Some(error) = &connection.error
            && error.code == Code::Unauthenticated
        {
            return Err(error.clone());
        }

        let connector = self.node.config.remote_connector.as_ref();
        let connector = connector
            .ok_or_else(|| Error::unsupported("this node cannot connect to hypervisors"))?;
        Ok(Connection(connector.connect(&hypervisor.spec).await?))
    }

    /// The source, unless it has been deleted or another VM has got its ID.
    pub async fn find_source(&self, connection: &Connection) -> Result<Option<VmInfo>> {
        let found = connection.0.vm(&self.entry.source_id).await?;
        if found.as_ref().is_some_and(|vm| vm.uuid.is_empty()) {
            return Err(Error::unavailable("the hypervisor cannot reach the source's files"));
        }
        Ok(found.filter(|vm| vm.uuid == self.entry.source_uuid))
    }

    pub async fn source(&self, connection: &Connection) -> Result<VmInfo> {
        self.find_source(connection)
            .await?
            .ok_or_else(|| Error::conflict("the source no longer exists"))
    }

    /// The copy, while it is locked.
    pub fn copy(&self, state: &Snapshot) -> Result<Object<Vm>> {
        let copy =
            object::get::<Vm>(state, Some(project_of(&self.key)?), self.entry.name.as_str())?;
        let is_own = |copy: &Object<Vm>| {
            copy.meta.uid == self.report.vm_uid
                && copy.meta.deleting.is_none()
                && copy.status.import.is_some()
        };
        copy.filter(is_own).ok_or_else(|| Error::conflict("its copy was deleted"))
    }

    pub fn disks(&self) -> Result<&dyn OfflineDisks> {
        let missing = || Error::unsupported("this node's driver cannot write disks");
        self.node.config.hypervisor.offline_disks().ok_or_else(missing)
    }

    pub fn show(&self, activity: &str) {
        self.node.progress.step(self.report.vm_uid, activity);
    }

    /// Stores the report. It fails if the job has been withdrawn, so it also shows that the job may
    /// go on to change the source.
    pub async fn save(&self) -> Result<()> {
        self.save_with(None).await
    }

    async fn save_with(&self, screenshot: Option<&str>) -> Result<()> {
        loop {
            let txn = self.report_txn(&self.node.store.snapshot(), screenshot)?;
            match self.node.commit(txn).await {
                Ok(()) => return Ok(()),
                Err(CommitError::Precondition { .. }) => sleep(CONFLICT_DELAY).await,
                Err(error) => return Err(Error::unavailable(error.to_string())),
            }
        }
    }

    /// The report without the fields that the cluster version lacks.
    fn storable_report(&self) -> ImportReport {
        let mut stored = self.report.clone();
        if !self.node.has_version(version::IMPORT_FINDINGS) {
            stored.tracking_trusted = false;
            stored.cutover_bytes = None;
            stored.uses_export = false;
            stored.disks_locked = false;
        }
        stored
    }

    /// The transaction that stores the report, on condition that the job is still assigned.
    fn report_txn(&self, state: &Snapshot, screenshot: Option<&str>) -> Result<Txn> {
        let name = &self.entry.name;
        let section = key::section(self.key.as_str(), &format!("{VMS}/{name}"));
        let entry = state.read::<ImportedVm>(&section)?;
        let is_assigned = entry
            .is_some_and(|entry| entry.vm_uid == self.entry.vm_uid && entry.job == self.entry.job);
        if !is_assigned {
            return Err(Error::conflict("the job has been withdrawn"));
        }

        let mut txn = report::section(
            state,
            &self.key,
            &format!("{REPORTS}/{name}"),
            &self.storable_report(),
        )?;
        txn.preconditions.push(report::unchanged(state, &section));

        if let Some(png) = screenshot {
            let png_key = Key::from(screenshot_key(self.plan_uid, name.as_str()));
            txn.puts.push(Put::json(png_key, &png)?);
        }
        Ok(txn)
    }
}

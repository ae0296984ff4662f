//! The life cycle of one guest.
//!
//! ```text
//!  record (incomplete) ─▶ xl create -p ─▶ vifs, console ─▶ record (complete) ─▶ xl unpause
//! ```
//!
//! A domain whose record is incomplete has never run, and is destroyed when it is next seen. A
//! domain without a record belongs to the host's administrator and is never changed.

use std::path::{Path, PathBuf};

use novacron_driver::{GuestEvent, Handle, Observed, Phase, not_running};
use novacron_model::{Error, Result};
use tokio::sync::broadcast;
use uuid::Uuid;

use crate::console::Console;
use crate::disk;
use crate::network::Networks;
use crate::run_dir::{Record, RunDir};
use crate::xl::{self, Domain, DomainState};

pub struct Guest {
    uid: Uuid,
    pub dir: RunDir,
    pub run: Option<Run>,
    /// Why the last run ended, unless the driver was asked to end it.
    pub exit_reason: Option<String>,
    events: broadcast::Sender<GuestEvent>,
}

pub struct Run {
    pub record: Record,
    pub console: Console,
    /// The phase that was last reported as an event.
    phase: Phase,
}

impl Run {
    pub fn new(record: Record) -> Self {
        Self { record, console: Console::new(), phase: Phase::Running }
    }

    fn phase_of(&self, domain: &Domain) -> (Phase, Option<&'static str>) {
        // A zombie has no executable.
        let has_exited = |pid: u32| std::fs::read_link(format!("/proc/{pid}/exe")).is_err();
        match domain.state {
            DomainState::PoweredOff => (Phase::ShutDown, Some("the guest has powered off")),
            DomainState::Crashed => (Phase::Crashed, Some("the guest has crashed")),
            DomainState::Dying => (Phase::Crashed, Some("its domain was killed outside NovaCron")),
            DomainState::Rebooting => (Phase::Running, None),
            // Xen would keep the guest running, with disks that never respond.
            _ if self.record.backend_pid.is_some_and(has_exited) => {
                (Phase::Crashed, Some("the process that serves its disks was killed"))
            }
            DomainState::Paused => (Phase::Paused, None),
            DomainState::Running => (Phase::Running, None),
        }
    }

    pub fn observe(&self, domain: &Domain) -> Observed {
        let (phase, reason) = self.phase_of(domain);
        let started = Some(self.record.started);
        Observed { phase, started, ..Observed::absent(reason.map(str::to_owned)) }
    }
}

impl Guest {
    pub fn load(uid: Uuid, dir: RunDir, events: broadcast::Sender<GuestEvent>) -> Result<Self> {
        let run = dir.load()?.map(Run::new);
        Ok(Self { uid, dir, run, exit_reason: None, events })
    }

    pub fn handle(&self) -> Option<&Handle> {
        self.run.as_ref().map(|run| &run.record.handle)
    }

    pub fn run_mut(&mut self) -> Result<&mut Run> {
        let uid = self.uid;
        self.run.as_mut().ok_or_else(|| not_running(uid))
    }

    /// Whether there is nothing to report or to do, if this is the guest's domain.
    pub fn is_current(&self, domain: Option<&Domain>) -> bool {
        let Some(run) = &self.run else { return true };
        domain.is_some_and(|domain| {
            run.record.is_complete
                && run.console.is_attached()
                && domain.state != DomainState::Rebooting
                && run.phase_of(domain).0 == run.phase
        })
    }

    /// Returns the current domain, and reports a change of its phase. Ends a run that has none.
    pub async fn refresh(&mut self) -> Result<Option<Domain>> {
        let Some(run) = &mut self.run else { return Ok(None) };
        if !run.record.is_complete {
            // A domain that appeared after the record was removed would block the next start.
            xl::wait_for_create(&self.dir.log_path()).await?;
            self.destroy(Some("its start was interrupted".to_owned())).await?;
            return Ok(None);
        }

        let Some(domain) = xl::domain(self.uid).await? else {
            self.end_run(Some("its domain was killed outside NovaCron".to_owned()))?;
            return Ok(None);
        };

        if !run.console.is_attached() {
            let tty = xl::read_store(&console_key(domain.id)).await.map(PathBuf::from);
            if let Err(error) = tty.and_then(|tty| run.console.attach(&tty, self.dir.clone())) {
                tracing::debug!(uid = %self.uid, %error, "cannot open a Xen console");
            }
        }

        let phase = run.phase_of(&domain).0;
        if std::mem::replace(&mut run.phase, phase) != phase {
            self.notify(match phase {
                Phase::Running => "RESUME",
                Phase::Paused => "STOP",
                Phase::ShutDown => "SHUTDOWN",
                _ => "GUEST_PANICKED",
            });
        }

        Ok(Some(domain))
    }

    /// Gives the run a new domain, in place of any that it has. A failure ends the run.
    pub async fn boot(&mut self, networks: &Networks, paused: bool) -> Result<()> {
        let Err(error) = self.replace_domain(networks, paused).await else {
            self.notify("RESET");
            return Ok(());
        };

        if let Err(cleanup) = self.destroy(Some(error.message.clone())).await {
            tracing::warn!(uid = %self.uid, error = %cleanup, "cannot destroy a Xen domain");
        }
        Err(error)
    }

    /// Destroys the run's domain, if it has one, and builds a new one from the record.
    async fn replace_domain(&mut self, networks: &Networks, paused: bool) -> Result<()> {
        let uid = self.uid;
        let dir = self.dir.clone();
        let run = self.run_mut()?;

        // Saved first, so that the next daemon does not adopt a half-built domain.
        run.record.is_complete = false;
        dir.save(&run.record)?;
        destroy_domain(uid).await?;

        let config = &run.record.config;
        let path = dir.config_path();
        std::fs::write(&path, config.render()?)
            .map_err(|error| crate::io_error("write", &path, &error))?;
        xl::create(&path, &dir.log_path()).await?;
        let vanished = || Error::unavailable("the domain disappeared right after it was created");
        let domain = xl::domain(uid).await?.ok_or_else(vanished)?.id;

        networks.connect(uid, domain, &config.nics).await?;
        run.record.backend_pid = disk::wait_for_backend(uid, domain, &config.disks).await?;
        let tty = xl::wait_for_key(&console_key(domain)).await.map_err(|_| {
            Error::unavailable("the domain has no console").hint("start xenconsoled on the node")
        })?;
        run.console.attach(Path::new(&tty), dir.clone())?;

        // Saved before the guest runs, because a domain with an incomplete record is destroyed.
        run.record.is_complete = true;
        dir.save(&run.record)?;

        run.phase = if paused { Phase::Paused } else { Phase::Running };
        if paused { Ok(()) } else { xl::control(&["unpause"], domain, &[]).await }
    }

    pub async fn destroy(&mut self, reason: Option<String>) -> Result<()> {
        destroy_domain(self.uid).await?;
        self.end_run(reason)
    }

    fn end_run(&mut self, reason: Option<String>) -> Result<()> {
        self.dir.remove_record()?;
        self.run = None;
        self.exit_reason = reason;
        self.notify("EXITED");
        Ok(())
    }

    fn notify(&self, name: &str) {
        // There may be no subscriber.
        let _ = self.events.send(GuestEvent { uid: self.uid, name: name.to_owned() });
    }
}

async fn destroy_domain(uid: Uuid) -> Result<()> {
    let Some(domain) = xl::domain(uid).await? else { return Ok(()) };
    let Err(error) = xl::control(&["destroy"], domain.id, &[]).await else { return Ok(()) };
    // `xl` also fails if only a back end had exited already.
    if xl::domain(uid).await?.is_some() { Err(error) } else { Ok(()) }
}

/// The key with the path of a domain's terminal. The guest cannot write it.
fn console_key(domain: u32) -> String {
    format!("/local/domain/{domain}/console/tty")
}

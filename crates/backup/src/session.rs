//! Writers' leases, which keep prune from deleting packs that a writer may still refer to.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use novacron_base::task::spawn;
use tokio::task::JoinHandle;

use crate::error::optional;
use crate::index::list_names;
use crate::key::random_name;
use crate::repository::{BACKUPS, MARKS, SESSIONS};
use crate::{Error, Namespace, Result};

const RENEWAL_INTERVAL: Duration = Duration::from_mins(1);
const STATE: &str = ".state";

/// A running backup, sync or prune. It must begin before the index is loaded.
///
/// The lease object is written once, so that a writer notices when prune revokes it. The state
/// object is rewritten as a heartbeat, and lists the marks that the writer has seen.
pub(crate) struct Session {
    pub id: String,
    /// The marks that existed when the session began.
    pub marks: BTreeSet<String>,
    namespace: Namespace,
    heartbeat: Option<JoinHandle<()>>,
    release_on_drop: bool,
}

/// What prune learns from the sessions of a namespace.
pub(crate) struct SessionSurvey {
    /// When its own session began, by the storage's clock.
    pub now: SystemTime,
    /// The marks that every running session has seen. No writer adds a reference to their packs.
    pub acknowledged_marks: BTreeSet<String>,
}

impl Session {
    /// Starts a writer's session: takes a lease, and starts its heartbeat. The lease keeps prune
    /// from deleting the packs (objects that store chunks) that the writer creates or reuses.
    ///
    /// A mark announces that prune will delete a pack, and a writer that has seen it does not reuse
    /// that pack. The session's state object lists those marks, and the heartbeat rewrites it.
    pub async fn start(namespace: &Namespace) -> Result<Self> {
        namespace.check_present().await?;

        // Built before the first write, so that an error or a cancellation releases the lease.
        let mut session = Self {
            id: random_name()?,
            marks: BTreeSet::new(),
            namespace: namespace.clone(),
            heartbeat: None,
            release_on_drop: true,
        };

        // The lease comes first. A prune that misses it can only delete packs that were marked
        // earlier, and this writer then sees their marks.
        namespace.put_object(SESSIONS, &session.id, Bytes::new()).await?;
        session.marks = list_names(namespace, MARKS).await?;

        // A missing state means "no marks seen", so an empty one can wait for the heartbeat.
        let name = format!("{}{STATE}", session.id);
        let state = session.seal_state()?;
        if !session.marks.is_empty() {
            match namespace.put_object(SESSIONS, &name, state.clone()).await {
                // Prune must be able to run in a full repository. A missing state is safe, because
                // it only makes other prunes postpone their deletions.
                Err(Error::Full(_)) => {}
                other => other?,
            }
        }

        session.heartbeat = Some(spawn(renew(namespace.clone(), name, state)));
        Ok(session)
    }

    /// The content of the state object: the names of the marks, one to a line.
    fn seal_state(&self) -> Result<Bytes> {
        let lines = self.marks.iter().map(String::as_str).collect::<Vec<_>>().join("\n");
        let context = state_context(&self.id);
        self.namespace.cipher.seal(context.as_bytes(), &[lines.as_bytes()]).map(Bytes::from)
    }

    /// Writes a backup object. Returns false if one with this id exists. `packs` are the paths of
    /// the backup's packs, which are locked first if the repository has Object Lock.
    ///
    /// Until the backup object exists, this session's lease keeps prune from deleting those packs,
    /// which hold the backup's data. The commit therefore fails if the lease has been revoked.
    pub async fn commit(&mut self, id: &str, object: Bytes, packs: Vec<String>) -> Result<bool> {
        self.check_lease().await?;

        if let Some(lock) = self.namespace.storage().object_lock() {
            // The lease needs no second check here: locking fails if prune has deleted a pack, and
            // prune cannot delete a pack that is locked.
            let until = SystemTime::now() + lock.period();
            self.namespace.lock_data(packs, Some(until)).await?;
            return lock.put_locked(&self.namespace.path(BACKUPS, id), object, until).await;
        }

        // A cancelled or failed write can still arrive, so the lease then stays until it expires.
        self.release_on_drop = false;
        let path = self.namespace.path(BACKUPS, id);
        let written = self.namespace.storage().put_new(&path, object).await;
        // A write that the storage has refused cannot arrive later, and keeping the lease would
        // prevent prune from making space.
        self.release_on_drop = matches!(written, Ok(_) | Err(Error::Full(_) | Error::Denied(_)));
        let created = written?;

        // If prune revoked the lease during the write, it may delete packs that the backup needs.
        // If the lease only cannot be read, the backup stays, and that error is returned.
        let lease = self.check_lease().await;
        if created && lease == Err(Error::LeaseExpired) {
            tracing::warn!(backup = id, "deleting a backup whose lease expired during its commit");
            self.namespace.delete_object(BACKUPS, id).await?;
        }
        lease.map(|()| created)
    }

    pub async fn check_lease(&self) -> Result<()> {
        let lease = optional(self.namespace.get_object(SESSIONS, &self.id, None).await)?;
        lease.map(drop).ok_or(Error::LeaseExpired)
    }

    pub async fn finish(mut self) {
        self.stop_heartbeat();
        release(self.namespace.clone(), self.id.clone()).await;
        self.release_on_drop = false;
    }

    /// Revokes the expired leases of other sessions, and finds the marks that this and all
    /// remaining sessions have seen.
    ///
    /// A mark announces that prune will delete a pack. A session that has not seen it may still
    /// reuse the pack. Each session has up to two objects: its lease, which is named by its id, and
    /// its state, which lists the marks that it has seen and is rewritten as a heartbeat.
    pub async fn survey(&self, timeout: Duration) -> Result<SessionSurvey> {
        let objects = self.namespace.list_objects(SESSIONS).await?;

        // `now` is the start of this session by the storage's clock, so that a node's wrong clock
        // cannot revoke a lease.
        let own_lease = objects.iter().find(|object| object.name == self.id);
        let now = own_lease.ok_or(Error::LeaseExpired)?.modified;

        // The listing is sorted, so each lease comes just before its state.
        let mut acknowledged_marks = self.marks.clone();
        for session in objects.chunk_by(|a, b| session_id(&a.name) == session_id(&b.name)) {
            let id = session_id(&session[0].name);
            if id == self.id {
                continue;
            }

            let is_expired = session.iter().all(|object| age(object.modified, now) >= timeout);
            // A session without its lease cannot commit, so it need not have seen any mark.
            let has_lease = session[0].name == id;
            if is_expired {
                delete_session(&self.namespace, id).await?;
                tracing::info!(
                    namespace = ?self.namespace,
                    session = id,
                    "revoked an expired lease on a backup repository"
                );
            } else if has_lease {
                let marks = read_marks(&self.namespace, id).await?;
                acknowledged_marks.retain(|mark| marks.contains(mark));
            }
        }
        Ok(SessionSurvey { now, acknowledged_marks })
    }

    fn stop_heartbeat(&mut self) {
        if let Some(heartbeat) = self.heartbeat.take() {
            heartbeat.abort();
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.stop_heartbeat();
        if self.release_on_drop
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(release(self.namespace.clone(), self.id.clone()));
        }
    }
}

pub(crate) fn age(then: SystemTime, now: SystemTime) -> Duration {
    now.duration_since(then).unwrap_or_default()
}

fn session_id(name: &str) -> &str {
    name.strip_suffix(STATE).unwrap_or(name)
}

fn state_context(id: &str) -> String {
    format!("session {id}")
}

/// A session whose state is missing or damaged counts as having seen no mark.
async fn read_marks(namespace: &Namespace, id: &str) -> Result<BTreeSet<String>> {
    let state = optional(namespace.get_object(SESSIONS, &format!("{id}{STATE}"), None).await)?;
    let lines = state.and_then(|blob| namespace.cipher.open(state_context(id).as_bytes(), &blob));
    Ok(String::from_utf8_lossy(&lines.unwrap_or_default()).lines().map(str::to_owned).collect())
}

async fn renew(namespace: Namespace, name: String, state: Bytes) {
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        if let Err(error) = namespace.put_object(SESSIONS, &name, state.clone()).await {
            tracing::warn!(%error, "cannot renew the lease on a backup repository");
        }
    }
}

async fn delete_session(namespace: &Namespace, id: &str) -> Result<()> {
    namespace.delete_object(SESSIONS, id).await?;
    namespace.delete_object(SESSIONS, &format!("{id}{STATE}")).await
}

async fn release(namespace: Namespace, id: String) {
    if let Err(error) = delete_session(&namespace, &id).await {
        tracing::warn!(%error, "cannot release the lease on a backup repository; it will expire");
    }
}

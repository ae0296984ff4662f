//! A simulated user: sends requests through admission into the store, as the API does.

use std::sync::Arc;

use novacron_agent::Clock;
use novacron_control::{Admitted, DeleteOptions, Request, Resource, commit_error};
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::tenancy::project;
use novacron_model::{Error, Kind, Object, Project, Result, Scope, Secret};
use novacron_store::{CommitError, Store, object};
use uuid::Uuid;

const TRIES: usize = 50;

/// A simulated user that acts in the default project.
#[derive(Clone)]
pub struct SimUser {
    pub store: Arc<dyn Store>,
    pub clock: Arc<dyn Clock>,
}

impl SimUser {
    pub async fn create<K: Resource>(&self, name: &str, spec: K::Spec) -> Result<Option<Uuid>> {
        self.admit(|request| {
            let meta = DraftMeta { name: name.to_owned(), ..DraftMeta::default() };
            K::create(request, Draft { meta, spec: spec.clone() })
        })
        .await
    }

    pub async fn delete<K: Resource>(&self, name: &str, force: bool) -> Result<Option<Uuid>> {
        self.act::<K>(name, |request, object| {
            K::delete(request, object, DeleteOptions { force, ..DeleteOptions::default() })
        })
        .await
    }

    /// Runs an action on an object, and retries admission when the state changes concurrently.
    pub async fn act<K: Kind>(
        &self,
        name: &str,
        mut action: impl FnMut(&mut Request<'_>, &Object<K>) -> Result<Admitted>,
    ) -> Result<Option<Uuid>> {
        self.admit(|request| {
            let project_ref = request.project.filter(|_| K::SCOPE == Scope::Project);
            let project_ref = project_ref.map(|project| project.meta.uid);
            let object = object::expect::<K>(request.state, project_ref, name)?;
            action(request, &object)
        })
        .await
    }

    pub fn get<K: Kind>(&self, name: &str) -> Result<Option<Object<K>>> {
        let state = self.store.snapshot();
        let project = match K::SCOPE {
            Scope::Project => {
                Some(object::expect::<Project>(&state, None, project::DEFAULT)?.meta.uid)
            }
            Scope::Cluster => None,
        };
        object::get(&state, project, name)
    }

    pub async fn admit(
        &self,
        mut decide: impl FnMut(&mut Request<'_>) -> Result<Admitted>,
    ) -> Result<Option<Uuid>> {
        for _ in 0..TRIES {
            let admitted = self.decide(&mut decide)?;
            if admitted.txn.is_empty() {
                return Ok(admitted.task);
            }
            match self.store.commit(admitted.txn).await {
                Ok(_) => return Ok(admitted.task),
                Err(CommitError::Precondition { .. }) => {}
                Err(error) => return Err(commit_error(&error)),
            }
        }
        Err(Error::unavailable("too many concurrent changes; try again"))
    }

    fn decide(
        &self,
        decide: &mut impl FnMut(&mut Request<'_>) -> Result<Admitted>,
    ) -> Result<Admitted> {
        let state = self.store.snapshot();
        let project_ref = object::expect::<Project>(&state, None, project::DEFAULT)?;
        let mut fresh_uid = Uuid::now_v7;
        let mut request = Request {
            state: &state,
            now: self.clock.now(),
            actor: "sim",
            owner: "sim",
            fresh_uid: &mut fresh_uid,
            seal: &|secret: &Secret| Ok(secret.clone()),
            project: Some(&project_ref),
            published: novacron_control::storage::catalogue::Published::default(),
        };
        decide(&mut request)
    }
}

//! Typed requests to the API, and waits with a time limit.

use std::path::Path;
use std::time::Duration;

use novacron_client::failure::{self, Failure, NOT_FOUND, Result, TIMEOUT};
use novacron_client::path::{collection_of, query};
use novacron_client::transport::Endpoint;
use novacron_client::{ApiRequest, ApiResponse, Client, segment};
use novacron_model::task::TaskState;
use novacron_model::tenancy::project;
use novacron_model::{Kind, Object, Task};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;

/// The project argument for a cluster-scoped kind. The tasks of those kinds are in this project.
pub const CLUSTER: &str = project::DEFAULT;

/// How long one task may take. Copying the user's own image is the longest.
pub const TASK_TIMEOUT: Duration = Duration::from_mins(15);
const REQUEST_TIMEOUT: Duration = Duration::from_mins(5);
/// How long a read is repeated while the daemon starts or the cluster elects a leader.
const UNAVAILABLE_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct Api {
    client: Client,
}

#[derive(Deserialize)]
#[serde(bound = "")]
struct Page<K: Kind> {
    items: Vec<Object<K>>,
    next_page_token: Option<String>,
}

/// The path of a kind's objects.
pub fn collection<K: Kind>(project: &str) -> String {
    collection_of(K::DESCRIPTOR.id, project)
}

/// The path of one object.
pub fn path<K: Kind>(project: &str, name: &str) -> String {
    format!("{}/{}", collection::<K>(project), segment(name))
}

pub fn decode<T: DeserializeOwned>(value: &Value) -> Result<T> {
    let invalid = |reason| Failure::failed(format!("the API's response is invalid: {reason}"));
    Ok(novacron_model::json::read(value).map_err(|error| invalid(error.message))?.value)
}

impl Api {
    pub fn new(socket: &Path) -> Self {
        Self { client: Client::new(Endpoint::Socket(socket.to_owned()), None) }
    }

    /// Sends a request once.
    pub async fn send(&self, request: ApiRequest) -> Result<ApiResponse> {
        let call = Box::pin(self.client.call(request));
        let response = tokio::time::timeout(REQUEST_TIMEOUT, call).await;
        response.map_err(|_| Failure::new(TIMEOUT, "the API did not respond"))?
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let wait = Wait::new(UNAVAILABLE_TIMEOUT);
        loop {
            match self.send(ApiRequest::get(path)).await {
                Err(failure) if failure.is_unreachable() => wait.retry(failure).await?,
                response => return decode(&response?.value),
            }
        }
    }

    pub async fn read<K: Kind>(&self, project: &str, name: &str) -> Result<Object<K>> {
        self.get(&path::<K>(project, name)).await
    }

    pub async fn find<K: Kind>(&self, project: &str, name: &str) -> Result<Option<Object<K>>> {
        match self.read(project, name).await {
            Err(failure) if failure.exit == NOT_FOUND => Ok(None),
            found => found.map(Some),
        }
    }

    pub async fn list<K: Kind>(&self, project: &str) -> Result<Vec<Object<K>>> {
        let mut objects = Vec::new();
        let mut page_query = String::new();
        loop {
            let page: Page<K> = self.get(&(collection::<K>(project) + &page_query)).await?;
            objects.extend(page.items);

            let Some(token) = page.next_page_token else { return Ok(objects) };
            page_query = query([("page_token", token.as_str())]);
        }
    }

    /// Sends a request, and waits for its task if it has one.
    pub async fn perform(&self, project: &str, request: ApiRequest) -> Result<()> {
        match self.send(request).await?.task {
            Some(task) => self.wait_for_task(project, &task).await,
            None => Ok(()),
        }
    }

    /// Creates an object, and waits until it is ready.
    pub async fn create<K: Kind>(&self, project: &str, draft: &Value) -> Result<()> {
        self.perform(project, ApiRequest::post(collection::<K>(project), draft)).await
    }

    /// Posts to an object's verb, and waits for the task.
    pub async fn verb<K: Kind>(
        &self,
        project: &str,
        name: &str,
        verb: &str,
        body: &Value,
    ) -> Result<()> {
        let request = ApiRequest::post(format!("{}/{verb}", path::<K>(project, name)), body);
        self.perform(project, request).await
    }

    /// Deletes the object at `path`, and waits until it is gone. It may be gone already.
    pub async fn delete(&self, project: &str, path: &str) -> Result<()> {
        match self.perform(project, ApiRequest::delete(path)).await {
            Err(failure) if failure.exit == NOT_FOUND => Ok(()),
            deleted => deleted,
        }
    }

    pub async fn wait_for_task(&self, project: &str, id: &str) -> Result<()> {
        let wait = Wait::new(TASK_TIMEOUT);
        while !self.has_succeeded(project, id).await? {
            wait.pause("its task").await?;
        }
        Ok(())
    }

    /// Whether a task has succeeded. Fails with the task's error.
    pub async fn has_succeeded(&self, project: &str, id: &str) -> Result<bool> {
        let task = self.read::<Task>(project, id).await?;
        let Some(outcome) = task.status.outcome else { return Ok(false) };
        if outcome.state == TaskState::Succeeded {
            return Ok(true);
        }
        Err(outcome
            .error
            .map_or_else(|| Failure::failed("its task was cancelled"), failure::reported))
    }
}

/// The time limit of a polling loop.
pub struct Wait {
    started: Instant,
    timeout: Duration,
}

impl Wait {
    pub fn new(timeout: Duration) -> Self {
        Self { started: Instant::now(), timeout }
    }

    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Sleeps until the next poll, or fails if the time is up. `what` is the awaited thing.
    pub async fn pause(&self, what: &str) -> Result<()> {
        let message = format!("timed out after {} s waiting for {what}", self.timeout.as_secs());
        self.retry(Failure::new(TIMEOUT, message)).await
    }

    /// Sleeps until the next attempt, or returns the last one's failure if the time is up.
    pub async fn retry(&self, failure: Failure) -> Result<()> {
        if self.elapsed() >= self.timeout {
            return Err(failure);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }
}

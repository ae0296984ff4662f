//! The context of a command: the API endpoint and project that the flags, the environment or a
//! context select.

use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use novacron_model::tenancy::project;
use novacron_model::{Kind, Object, Time};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::client::login::Login;
use crate::client::{ApiRequest, Client};
use crate::context::file::{Context, Contexts};
use crate::decode::decode;
use crate::failure::{Failure, Result};
use crate::globals::{
    CONTEXT_ENV, DATA_DIR_ENV, Format, Globals, PROJECT_ENV, SOCKET_ENV, SYSTEM_DATA_DIR,
    TOKEN_ENV, variable,
};
use crate::resource_kind::ResourceKind;
use crate::table::Column;
use crate::transport::Endpoint;
use crate::{output, table};

pub struct Session {
    pub client: Client,
    pub project: String,
    pub format: Format,
}

/// The reserved context name for the daemon on this machine.
pub const LOCAL: &str = "local";

/// Name of the API's socket in a data directory.
const SOCKET: &str = "api.sock";

impl Session {
    /// Selects the API endpoint without connecting to it.
    ///
    /// Precedence: flags, the environment, the current context, then the daemon in the default data
    /// directory.
    pub fn open(globals: &Globals) -> Result<Self> {
        let (client, context_project) = match select_target(globals)? {
            // A worker forwards the token to a replica; other daemons trust any user of the socket.
            ApiTarget::Socket(path) => {
                (Client::new(Endpoint::Socket(path), variable(TOKEN_ENV)), None)
            }
            ApiTarget::Context(name, context) => {
                let endpoint = context.endpoint()?;
                let client = match context.session {
                    Some(tokens) => Client::with_login(endpoint, Login::new(name, tokens)),
                    None => Client::new(endpoint, context.token),
                };
                (client, context.project)
            }
        };
        let project = globals
            .project
            .clone()
            .or_else(|| variable(PROJECT_ENV))
            .or(context_project)
            .unwrap_or_else(|| project::DEFAULT.to_owned());
        Ok(Self { client, project, format: globals.output })
    }

    /// A session for cluster-scoped objects, whose tasks are stored in the default project.
    pub fn for_cluster_scope(self) -> Self {
        Self { project: project::DEFAULT.to_owned(), ..self }
    }

    /// Fetches an object by name, as the API sends it.
    pub async fn read<K: Kind>(&self, noun: &ResourceKind<K>, name: &str) -> Result<Value> {
        self.client.get(&noun.path(&self.project, name)).await
    }

    /// Fetches an object by name and decodes it.
    pub async fn get<K: Kind>(&self, noun: &ResourceKind<K>, name: &str) -> Result<Object<K>> {
        decode(&self.read(noun, name).await?)
    }

    /// Creates an object. If the connection breaks it retries once, with the same idempotency key.
    pub async fn create<K: Kind>(
        &self,
        noun: &ResourceKind<K>,
        draft: &Value,
    ) -> Result<crate::client::ApiResponse> {
        let key = uuid::Uuid::new_v4().to_string();
        let header = http::HeaderName::from_static("idempotency-key");
        let call = || {
            ApiRequest::post(noun.collection(&self.project), draft)
                .header(header.clone(), key.clone())
        };
        match self.client.call(call()).await {
            Err(failure) if failure.is_unreachable() => self.client.call(call()).await,
            response => response,
        }
    }

    /// Fetches an object and prints it as a detail view, as JSON or as YAML.
    pub async fn show<K: Kind>(&self, noun: &ResourceKind<K>, name: &str) -> Result<()> {
        let object = self.with_kind(noun.kind, self.read(noun, name).await?);
        self.print(&object, |object| table::detail_view(noun.columns, object, now()))
    }

    /// Adds the `kind` field that `apply` needs to an object that will be printed as YAML.
    pub fn with_kind(&self, kind: &str, object: Value) -> Value {
        match object {
            Value::Object(fields) if self.format == Format::Yaml => {
                std::iter::once(("kind".to_owned(), Value::from(kind))).chain(fields).collect()
            }
            object => object,
        }
    }

    /// Prints a response unchanged as JSON or YAML, or in table format the text that `format` makes
    /// of it. A response that does not decode is printed as YAML, with a warning.
    pub fn print<T: DeserializeOwned>(
        &self,
        response: &Value,
        format: impl FnOnce(&T) -> String,
    ) -> Result<()> {
        if !self.is_table() {
            return self.report("", response);
        }
        match decode(response) {
            Ok(decoded) => self.report(&format(&decoded), response),
            Err(failure) => {
                table::warn_undecodable(response, &failure);
                output::value(Format::Yaml, response, String::new)
            }
        }
    }

    /// Prints objects as a table, or unchanged as JSON or YAML.
    pub fn print_list<T: DeserializeOwned>(
        &self,
        columns: &[Column<T>],
        objects: &[Value],
    ) -> Result<()> {
        output::value(self.format, &Value::from(objects), || {
            table::list_json(columns, objects, now())
        })
    }

    /// Prints `sentence` in table format, or `object` as JSON or YAML.
    pub fn report(&self, sentence: &str, object: &Value) -> Result<()> {
        output::value(self.format, object, || sentence.to_owned())
    }

    pub fn is_table(&self) -> bool {
        self.format == Format::Table
    }
}

enum ApiTarget {
    Socket(PathBuf),
    Context(String, Context),
}

fn select_target(globals: &Globals) -> Result<ApiTarget> {
    if let Some(name) = &globals.context {
        return named_target(name, globals);
    }
    if let Some(directory) = &globals.data_dir {
        return Ok(ApiTarget::Socket(directory.join(SOCKET)));
    }
    if let Some(path) = variable(SOCKET_ENV) {
        return Ok(ApiTarget::Socket(path.into()));
    }
    if let Some(name) = variable(CONTEXT_ENV) {
        return named_target(&name, globals);
    }
    if variable(DATA_DIR_ENV).is_some() {
        return Ok(ApiTarget::Socket(globals.data_dir().join(SOCKET)));
    }
    match Contexts::load()?.current {
        Some(name) => named_target(&name, globals),
        None => Ok(ApiTarget::Socket(default_socket(globals.data_dir().join(SOCKET)))),
    }
}

/// Falls back to the system daemon's socket if the user has no daemon of their own.
fn default_socket(own: PathBuf) -> PathBuf {
    let system = PathBuf::from(SYSTEM_DATA_DIR).join(SOCKET);
    // A user outside the daemon's group cannot see its socket, and is told so when connecting.
    if !own.exists() && system.try_exists().unwrap_or(true) { system } else { own }
}

fn named_target(name: &str, globals: &Globals) -> Result<ApiTarget> {
    if name == LOCAL {
        return Ok(ApiTarget::Socket(globals.data_dir().join(SOCKET)));
    }
    let context = Contexts::load()?.contexts.remove(name).ok_or_else(|| {
        Failure::usage(format!("context \"{name}\" does not exist")).hint(format!(
            "see `novacron context list`, or add it with `novacron context add {name} URL`"
        ))
    })?;
    Ok(ApiTarget::Context(name.to_owned(), context))
}

pub fn now() -> Time {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Time(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

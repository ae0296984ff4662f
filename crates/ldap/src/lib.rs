//! A client for LDAP and Active Directory: it finds users and their groups, and checks passwords.
//!
//! ```text
//!  connect ─▶ TLS ─▶ bind as the search account ─▶ find the user ─▶ bind as the user ─▶ groups
//! ```
//!
//! Nothing but the StartTLS request is sent in plain text. Referrals are not followed, so a password
//! reaches only the configured servers.

mod connection;
mod entry;
mod groups;
mod login;
mod schema;
mod users;

use std::time::Duration;

use novacron_model::identity::ldap::LdapSpec;
use novacron_model::identity::provider::ProviderTestStep;
use novacron_model::{Code, Error, Keyring, Result};
use tokio::time::timeout;

use connection::Connection;
pub use groups::DirectoryGroup;
pub use login::Login;
use schema::Schema;
pub use users::{PasswordCheck, UserEntry};

/// The time for one server to accept the connection and the search account.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to one server of a directory, bound as the search account.
pub struct Directory {
    connection: Connection,
    spec: LdapSpec,
    bind_password: String,
    schema: Schema,
}

impl Directory {
    /// Connects to the first server that works. The error names what went wrong with each.
    pub async fn connect(spec: &LdapSpec, keys: &Keyring) -> Result<Self> {
        let mut problems = Vec::new();
        for url in &spec.urls {
            match Self::connect_to(url, spec, keys, &mut Vec::new()).await {
                Ok(directory) => return Ok(directory),
                // Each further attempt would count towards the account's lockout.
                Err(error) if error.code == Code::Unauthenticated => {
                    return Err(Error { code: Code::Unavailable, ..error });
                }
                Err(error) => problems.push(error.message),
            }
        }
        Err(Error::unavailable(problems.join("; ")))
    }

    /// Connects to one server, and appends the steps that were taken, including a failed one.
    pub async fn connect_to(
        url: &str,
        spec: &LdapSpec,
        keys: &Keyring,
        steps: &mut Vec<ProviderTestStep>,
    ) -> Result<Self> {
        const STEPS: [&str; 4] = ["connect", "tls", "bind", "search"];

        let bind_password = spec.bind_password.as_ref().map(|secret| keys.open(secret));
        let bind_password = bind_password.transpose()?.unwrap_or_default();

        let mut passed = Vec::new();
        let attempt = Self::open(url, spec, bind_password, &mut passed);
        let timed_out =
            || Error::unavailable(format!("no answer in {} s", SERVER_TIMEOUT.as_secs()));
        let result = timeout(SERVER_TIMEOUT, attempt).await.unwrap_or_else(|_| Err(timed_out()));
        let result =
            result.map_err(|error| Error { message: format!("{url}: {}", error.message), ..error });

        let outcomes = passed.into_iter().map(|text| Ok(format!("{url}: {text}")));
        let outcomes = outcomes.chain(result.as_ref().err().cloned().map(Err));
        let named = STEPS.into_iter().zip(outcomes);
        steps.extend(named.map(|(name, outcome)| ProviderTestStep::new(name, outcome)));
        result
    }

    async fn open(
        url: &str,
        spec: &LdapSpec,
        bind_password: String,
        passed: &mut Vec<String>,
    ) -> Result<Self> {
        let socket = connection::dial(url).await?;
        passed.push("connected".to_owned());

        let mut connection = Connection::secure(socket, spec).await?;
        passed.push("the certificate is trusted".to_owned());

        connection.bind_search_account(spec, &bind_password).await?;
        passed.push(match &spec.bind_user {
            Some(user) => format!("signed in as {user}"),
            None => "searching anonymously".to_owned(),
        });

        let schema = Schema::detect(&mut connection, spec).await?;
        passed.push(schema.describe(spec));
        Ok(Self { connection, spec: spec.clone(), bind_password, schema })
    }
}

//! `novacron repository …`: backup repositories.

use std::time::Duration;

use clap::{Args, Subcommand};
use novacron_model::backup::repository::RepositoryState;
use novacron_model::{Object, Repository};
use serde_json::json;

use crate::args::{LabelArgs, draft, put};
use crate::decode::decode;
use crate::failure::{Failure, Result, TIMEOUT};
use crate::prompt;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, text};
use crate::verbs::{DeleteArgs, ListArgs, delete, list, set};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const POLLS_MAX: u32 = 1800;

const NOUN: ResourceKind<Repository> = ResourceKind::new(&[
    Column::NAME,
    Column::new("State", |repository| text(&repository.status.state)),
    Column::detail("Reason", |repository| text(&repository.status.reason)),
    Column::new("Location", |repository| {
        let spec = &repository.spec;
        text(&spec.s3.as_ref().map(|s3| &s3.url).or(spec.path.as_ref()))
    }),
    Column::detail("Access key", |repository| {
        text(&repository.spec.s3.as_ref().map(|s3| &s3.access_key_id))
    }),
    Column::AGE,
    Column::LABELS,
    Column::OWNER,
    Column::UID,
]);

#[derive(Debug, Clone, Subcommand)]
pub enum RepositoryCommand {
    /// Create a backup repository in a directory or an S3 bucket, or connect an existing one
    Create(CreateArgs),
    /// List backup repositories
    List(ListArgs),
    /// Show one repository
    Show {
        /// Name of the repository
        repository: String,
    },
    /// Change the S3 credentials or labels of a repository
    Set {
        /// Name of the repository
        repository: String,
        /// New S3 access key id; the secret access key is read from stdin
        #[arg(long, value_name = "ID")]
        access_key_id: Option<String>,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// Disconnect repositories that no backup refers to; their data is kept
    Delete(DeleteArgs),
}

#[derive(Debug, Clone, Args)]
pub struct CreateArgs {
    /// Name of the repository
    repository: String,
    /// Absolute path of a directory that all nodes share
    #[arg(long, value_name = "DIR", required_unless_present = "s3", conflicts_with = "s3")]
    path: Option<String>,
    /// URL with the endpoint, the bucket and optionally a prefix
    #[arg(long, value_name = "URL", requires = "access_key_id")]
    s3: Option<String>,
    /// S3 access key id; the secret access key is read from stdin
    #[arg(long, value_name = "ID", conflicts_with = "path")]
    access_key_id: Option<String>,
    /// S3 region [default: us-east-1]
    #[arg(long, conflicts_with = "path")]
    region: Option<String>,
    #[command(flatten)]
    labels: LabelArgs,
}

pub async fn run(session: &Session, command: RepositoryCommand) -> Result<()> {
    match command {
        RepositoryCommand::Create(args) => create(session, args).await,
        RepositoryCommand::List(args) => list::list(session, &NOUN, &args).await,
        RepositoryCommand::Show { repository } => session.show(&NOUN, &repository).await,
        RepositoryCommand::Set { repository, access_key_id, labels } => {
            let spec = match access_key_id {
                Some(id) => json!({"s3": {"access_key_id": id, "secret_access_key": secret()?}}),
                None => json!({}),
            };
            set::set(session, &NOUN, &repository, &labels, spec).await
        }
        RepositoryCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
    }
}

fn secret() -> Result<String> {
    prompt::hidden("Secret access key: ", "secret access key")
}

async fn create(session: &Session, args: CreateArgs) -> Result<()> {
    let (name, mut spec) = (&args.repository, json!({}));
    put(&mut spec, "path", args.path);
    if let Some(url) = args.s3 {
        spec["s3"] = json!({"url": url, "access_key_id": args.access_key_id});
        spec["s3"]["secret_access_key"] = secret()?.into();
        put(&mut spec["s3"], "region", args.region);
    }
    session.create(&NOUN, &draft(name, &args.labels, &spec)).await?;
    let shown = NOUN.display_name(name);
    for _ in 0..POLLS_MAX {
        let value = session.read(&NOUN, name).await?;
        let status = decode::<Object<Repository>>(&value)?.status;
        match status.state {
            RepositoryState::Pending => tokio::time::sleep(POLL_INTERVAL).await,
            RepositoryState::Ready => return session.report(&format!("{shown} created"), &value),
            RepositoryState::Failed => {
                let reason = status.reason.unwrap_or_default();
                return Err(Failure::failed(format!("{shown} cannot be opened: {reason}")).hint(
                    format!("it is retried until you run `novacron repository delete {name}`"),
                ));
            }
        }
    }
    Err(Failure::new(TIMEOUT, format!("no node has opened {shown} yet"))
        .hint(format!("see `novacron repository show {name}`")))
}

//! `novacron organization …`

use clap::Subcommand;
use novacron_model::Organization;
use serde_json::json;

use crate::args::{LabelArgs, draft, put};
use crate::failure::Result;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, age, labels, text};
use crate::verbs::{DeleteArgs, ListArgs, delete, edit, list, set};

pub const NOUN: ResourceKind = ResourceKind::of::<Organization>(&[
    Column::new("Name", |organization, _| text(organization, "/meta/name")),
    Column::new("Description", |organization, _| text(organization, "/spec/description")),
    Column::new("Labels", |organization, _| labels(organization)),
    Column::new("Age", |organization, now| age(organization, "/meta/created", now)).right(),
    Column::detail("Owner", |organization, _| text(organization, "/meta/owner")),
    Column::detail("UID", |organization, _| text(organization, "/meta/uid")),
]);

#[derive(Debug, Clone, Subcommand)]
pub enum OrganizationCommand {
    /// Create an organization; its projects are named ORGANIZATION:PROJECT
    Create {
        /// Name of the organization
        #[arg(value_name = "ORGANIZATION")]
        name: String,
        /// Description of the organization
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// List organizations
    List(ListArgs),
    /// Show one organization
    Show {
        /// Name of the organization
        #[arg(value_name = "ORGANIZATION")]
        name: String,
    },
    /// Change an organization's description or labels
    Set {
        /// Name of the organization
        #[arg(value_name = "ORGANIZATION")]
        name: String,
        /// Description of the organization
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// Edit an organization in your text editor
    Edit {
        /// Name of the organization
        #[arg(value_name = "ORGANIZATION")]
        name: String,
    },
    /// Delete organizations that have no projects or users
    Delete(DeleteArgs),
}

pub async fn run(session: &Session, command: OrganizationCommand) -> Result<()> {
    match command {
        OrganizationCommand::Create { name, description, labels } => {
            let mut spec = json!({});
            put(&mut spec, "description", description);
            let answer = session.create(&NOUN, &draft(&name, &labels, &spec)).await?;
            session.report(&format!("{} created", NOUN.display_name(&name)), &answer.value)
        }
        OrganizationCommand::List(args) => list::list(session, &NOUN, &args, |_| true).await,
        OrganizationCommand::Show { name } => {
            session.show(&NOUN, &session.read(&NOUN, &name).await?)
        }
        OrganizationCommand::Set { name, description, labels } => {
            let mut spec = json!({});
            put(&mut spec, "description", description);
            set::set(session, &NOUN, &name, &labels, spec).await
        }
        OrganizationCommand::Edit { name } => edit::edit(session, &NOUN, &name).await,
        OrganizationCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
    }
}

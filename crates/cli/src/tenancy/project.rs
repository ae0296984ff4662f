//! `novacron project …`

use clap::{Subcommand, ValueEnum};
use novacron_model::Project;
use serde_json::json;

use crate::args::{LabelArgs, WaitArgs, draft, put};
use crate::failure::Result;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, age, labels, text};
use crate::task;
use crate::verbs::{DeleteArgs, ListArgs, delete, edit, list, set};

pub const NOUN: ResourceKind = ResourceKind::of::<Project>(&[
    Column::new("Name", |project, _| text(project, "/meta/name")),
    Column::new("Description", |project, _| text(project, "/spec/description")),
    Column::new("Placement", |project, _| text(project, "/spec/placement")),
    Column::new("Labels", |project, _| labels(project)),
    Column::new("Age", |project, now| age(project, "/meta/created", now)).right(),
    Column::detail("Owner", |project, _| text(project, "/meta/owner")),
    Column::detail("UID", |project, _| text(project, "/meta/uid")),
]);

#[derive(Debug, Clone, Subcommand)]
pub enum ProjectCommand {
    /// Create a project
    Create {
        /// Name of the project
        #[arg(value_name = "PROJECT")]
        name: String,
        /// Description of the project
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// Scheduling policy: prefer the emptiest node (spread) or the fullest that fits (binpack)
        #[arg(long, value_enum)]
        placement: Option<Policy>,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// List projects
    List(ListArgs),
    /// Show one project
    Show {
        /// Name of the project
        #[arg(value_name = "PROJECT")]
        name: String,
    },
    /// Change a project's settings or labels
    Set {
        /// Name of the project
        #[arg(value_name = "PROJECT")]
        name: String,
        /// Description of the project
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// Scheduling policy: prefer the emptiest node (spread) or the fullest that fits (binpack)
        #[arg(long, value_enum)]
        placement: Option<Policy>,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// Edit a project in your text editor
    Edit {
        /// Name of the project
        #[arg(value_name = "PROJECT")]
        name: String,
    },
    /// Delete empty projects
    Delete(DeleteArgs),
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Policy {
    Spread,
    Binpack,
}

impl Policy {
    fn wire(self) -> &'static str {
        match self {
            Self::Spread => "spread",
            Self::Binpack => "binpack",
        }
    }
}

pub async fn run(session: &Session, command: ProjectCommand) -> Result<()> {
    match command {
        ProjectCommand::Create { name, description, placement, labels } => {
            let mut spec = json!({});
            put(&mut spec, "description", description);
            put(&mut spec, "placement", placement.map(Policy::wire));
            let answer = session.create(&NOUN, &draft(&name, &labels, &spec)).await?;
            let sentence = format!("{} created", NOUN.display_name(&name));
            let wait = WaitArgs::default();
            task::wait_and_report(session, answer, &wait, &sentence, Some((&NOUN, &name))).await
        }
        ProjectCommand::List(args) => list::list(session, &NOUN, &args, |_| true).await,
        ProjectCommand::Show { name } => session.show(&NOUN, &session.read(&NOUN, &name).await?),
        ProjectCommand::Set { name, description, placement, labels } => {
            let mut spec = json!({});
            put(&mut spec, "description", description);
            put(&mut spec, "placement", placement.map(Policy::wire));
            set::set(session, &NOUN, &name, &labels, spec).await
        }
        ProjectCommand::Edit { name } => edit::edit(session, &NOUN, &name).await,
        ProjectCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
    }
}

//! `novacron backup boot-test …`

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use novacron_model::backup::boot_test::{BootProbe, BootTestSpec};
use novacron_model::{BootTest, Object, Seconds};

use super::timestamped;
use crate::args::{LabelArgs, WaitArgs, draft, typed};
use crate::failure::{Failure, Result};
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, duration, text};
use crate::verbs::{DeleteArgs, ProjectListArgs, delete, list};
use crate::{output, task};

const NOUN: ResourceKind<BootTest> = ResourceKind::new(&[
    Column::NAME,
    Column::new("Backup", |test| text(&test.spec.backup)),
    Column::new("State", |test| text(&test.status.state)),
    Column::detail("Reason", |test| text(&test.status.reason)),
    Column::number("Boot time", |test| text(&probe(test).map(|probe| duration(probe.boot_ms)))),
    Column::detail("Signal", signal),
    Column::detail("Screenshot", |test| text(&probe(test).map(|probe| probe.screenshot.is_some()))),
    Column::detail("Test VM", |test| text(&test.status.guest.as_ref().map(|guest| &guest.vm))),
    Column::detail("DR plan", |test| text(&test.spec.plan)),
    Column::AGE,
    Column::OWNER,
    Column::UID,
]);

#[derive(Debug, Clone, Subcommand)]
pub enum BootTestCommand {
    /// Boot a backup without a network, and wait for its guest agent or login prompt
    Run {
        /// Name of the backup
        backup: String,
        /// Time that the guest may take to boot [default: 5m]
        #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
        boot_timeout: Option<Seconds>,
        /// Save the screenshot as a PNG file, also if the test fails
        #[arg(long, value_name = "FILE", conflicts_with = "no_wait")]
        screenshot: Option<PathBuf>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// List the latest boot test of each VM
    List(ProjectListArgs),
    /// Show one boot test
    Show {
        /// Name of the boot test
        test: String,
        /// Save its screenshot as a PNG file
        #[arg(long, value_name = "FILE")]
        screenshot: Option<PathBuf>,
    },
    /// Delete boot tests; their results stay with the backups
    Delete(DeleteArgs),
}

pub async fn run(session: &Session, command: BootTestCommand) -> Result<()> {
    match command {
        BootTestCommand::Run { backup, boot_timeout, screenshot, wait } => {
            let name = timestamped(session.get(&super::NOUN, &backup).await?.spec.vm.as_str());
            let mut spec = Partial::<BootTestSpec>::new();
            spec.set(field!(backup), backup);
            spec.set_some(field!(timeout), boot_timeout);

            let body = draft(&name, &LabelArgs::default(), &spec);
            let response = session.create(&NOUN, &body).await?;
            let Some(id) = response.task.as_ref().filter(|_| !wait.no_wait) else {
                return task::wait_and_report(session, response, &wait, "", None).await;
            };

            // The screenshot is saved after a failed test too, whose error comes first.
            let outcome = task::done(session, id, wait.timeout).await;
            let saved = save_screenshot(session, &name, screenshot.as_deref()).await;
            outcome.and(saved)?;
            let Some(test) = task::if_readable(session.read(&NOUN, &name).await)? else {
                return Ok(());
            };
            session.print(&test, summary)
        }
        BootTestCommand::List(args) => list::list(session, &NOUN, &args.into()).await,
        BootTestCommand::Show { test, screenshot } => {
            session.show(&NOUN, &test).await?;
            save_screenshot(session, &test, screenshot.as_deref()).await
        }
        BootTestCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
    }
}

async fn save_screenshot(session: &Session, name: &str, file: Option<&Path>) -> Result<()> {
    let Some(file) = file else { return Ok(()) };
    let encoded = session.get(&NOUN, name).await?.status.probe.and_then(|probe| probe.screenshot);
    let png = encoded.and_then(|encoded| STANDARD.decode(encoded).ok());
    let missing = || Failure::failed(format!("{} has no screenshot", NOUN.display_name(name)));
    std::fs::write(file, png.ok_or_else(missing)?)
        .map_err(|error| Failure::failed(format!("cannot write {}: {error}", file.display())))?;
    output::note(format!("screenshot saved as {}", file.display()));
    Ok(())
}

fn probe(test: &Object<BootTest>) -> Option<&BootProbe> {
    test.status.probe.as_ref()
}

fn signal(test: &Object<BootTest>) -> String {
    text(&probe(test).and_then(|probe| probe.signal)).replace('_', " ")
}

fn summary(test: &Object<BootTest>) -> String {
    let time = duration(probe(test).map_or(0, |probe| probe.boot_ms));
    format!("backup \"{}\" booted: {} after {time}", text(&test.spec.backup), signal(test))
}

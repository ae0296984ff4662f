//! `novacron model`: the learned models, their errors and their training.

use clap::Subcommand;
use novacron_model::monitoring::forecast::{HeldOutError, Unit};
use novacron_model::monitoring::learned_model::{ModelSpec, Training};
use novacron_model::{Model, Object, Seconds};

use crate::args::{LabelArgs, WaitArgs, typed};
use crate::client::ApiRequest;
use crate::decode::object_name;
use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, NONE, duration, seconds, text};
use crate::task;
use crate::verbs::{ListArgs, list, set};

const NOUN: ResourceKind<Model> = ResourceKind::new(&[
    Column::NAME,
    Column::number("Version", |model| trained(model, |training| training.version.to_string())),
    Column::list_only("Window", |model| {
        trained(model, |training| duration(training.to.since(training.from)))
    }),
    Column::detail("Window", |model| {
        trained(model, |training| format!("{} to {}", seconds(training.from), seconds(training.to)))
    }),
    Column::detail("Measure", |model| trained(model, |training| text(&training.measure))),
    Column::number("Error", |model| scored(model, |score| format_error(score.error))),
    Column::new("Baseline", |model| scored(model, |score| text(&score.baseline))),
    Column::number("Baseline error", |model| {
        scored(model, |score| format_error(score.baseline_error))
    }),
    Column::new("Used for", |model| {
        trained(model, |training| format!("{} of {}", training.inputs_using_model, training.inputs))
    }),
    Column::detail("Correction", |model| {
        let correction = model.status.training.as_ref().and_then(|training| training.correction);
        text(&correction.map(|correction| {
            let whole = correction.factor / 1000;
            let thousandths = correction.factor % 1000;
            format!(
                "{} ms + {whole}.{thousandths:03} × formula up to {} ms",
                correction.overhead_ms, correction.up_to_ms
            )
        }))
    }),
    Column::elapsed("Trained", |model| {
        model.status.attempt.as_ref().map(|attempt| attempt.finished)
    }),
    Column::detail("Last failure", |model| {
        let attempt = model.status.attempt.as_ref();
        text(&attempt.and_then(|attempt| Some(&attempt.error.as_ref()?.message)))
    }),
    Column::detail("Schedule", |model| match model.spec.interval.0 {
        0 => "on demand".to_owned(),
        interval => format!("every {}", duration(interval.saturating_mul(1000))),
    }),
    Column::LABELS,
]);

fn trained(model: &Object<Model>, cell: fn(&Training) -> String) -> String {
    model.status.training.as_ref().map_or_else(|| NONE.to_owned(), cell)
}

fn scored(model: &Object<Model>, cell: fn(&HeldOutError) -> String) -> String {
    let held_out = model.status.training.as_ref().and_then(|training| training.held_out.as_ref());
    held_out.map_or_else(|| NONE.to_owned(), cell)
}

fn format_error(share: f64) -> String {
    if share < 0.1 { format!("{:.2} %", share * 100.0) } else { Unit::Ratio.format(share) }
}

#[derive(Debug, Clone, Subcommand)]
pub enum ModelCommand {
    /// List models with their held-out errors and those of their baselines
    List(ListArgs),
    /// Show one model
    Show {
        /// Name of the model
        #[arg(value_name = "MODEL")]
        name: String,
    },
    /// Train a model now and measure its error
    Train {
        /// Name of the model [default: all models]
        #[arg(value_name = "MODEL")]
        name: Option<String>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Change a model's training schedule or labels
    Set {
        /// Name of the model
        #[arg(value_name = "MODEL")]
        name: String,
        /// Time between scheduled trainings, or 0 for none
        #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
        interval: Option<Seconds>,
        #[command(flatten)]
        labels: LabelArgs,
    },
}

pub async fn run(session: &Session, command: ModelCommand) -> Result<()> {
    match command {
        ModelCommand::List(args) => list::list(session, &NOUN, &args).await,
        ModelCommand::Show { name } => session.show(&NOUN, &name).await,
        ModelCommand::Train { name, wait } => train(session, name, &wait).await,
        ModelCommand::Set { name, interval, labels } => {
            let mut spec = Partial::<ModelSpec>::new();
            spec.set_some(field!(interval), interval);
            set::set(session, &NOUN, &name, &labels, spec).await
        }
    }
}

async fn train(session: &Session, name: Option<String>, wait: &WaitArgs) -> Result<()> {
    let request =
        |name: &str| ApiRequest::post_empty(format!("{}/train", NOUN.path(&session.project, name)));

    if let Some(name) = name {
        let response = session.client.call(request(&name)).await?;
        let Some(id) = response.task.clone().filter(|_| !wait.no_wait) else {
            return task::wait_and_report(session, response, wait, "", None).await;
        };
        task::done(session, &id, wait.timeout).await?;
        return session.show(&NOUN, &name).await;
    }

    let all = ListArgs::default();
    for model in list::objects(session, &NOUN.collection(&session.project), &all, |_| true).await? {
        let call = request(object_name(&model).unwrap_or_default());
        if let Some(id) = session.client.call(call).await?.task.filter(|_| !wait.no_wait) {
            task::done(session, &id, wait.timeout).await?;
        }
    }
    list::list(session, &NOUN, &all).await
}

//! `novacron anomaly`: the anomalies of the cluster, and those of a series in a file.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use novacron_model::monitoring::anomaly::{
    Anomaly, AnomalyList, DetectedAnomaly, Detection, DetectionRequest,
};
use novacron_model::monitoring::forecast::{SuppliedSeries, Unit};

use crate::client::environment::{PROJECT_ENV, variable};
use crate::client::path::query;
use crate::client::text::one_line;
use crate::client::{ApiRequest, now};
use crate::decode::decode;
use crate::failure::Result;
use crate::globals::Globals;
use crate::output;
use crate::partial::field;
use crate::series::{ReadOptions, Usage, file, format_time};
use crate::session::Session;
use crate::table::{self, Column, duration, seconds};

#[derive(Debug, Clone, Subcommand)]
pub enum AnomalyCommand {
    /// List the anomalies of all your projects, or of the one named by --project
    List {
        /// Show only anomalies that have not ended
        #[arg(long)]
        open: bool,
    },
    /// Find anomalies in a series from a file
    Detect {
        #[command(flatten)]
        file: SeriesFile,
        /// Ignore changes that are smaller than this
        #[arg(long, value_name = "NUMBER")]
        min_change: Option<f64>,
    },
}

#[derive(Debug, Clone, Args)]
pub struct SeriesFile {
    /// CSV or JSON with times and values; - reads stdin
    #[arg(value_name = "FILE")]
    path: PathBuf,
    #[command(flatten)]
    reading: ReadOptions,
}

impl SeriesFile {
    /// The series as the API takes it.
    pub fn read(&self) -> Result<SuppliedSeries> {
        let usage = Usage { steps_max: SuppliedSeries::VALUES_MAX, holds_values: false };
        let series = file::read(&self.path, &self.reading, usage)?;
        let values = file::round_to_fit(&series.values)?;
        Ok(SuppliedSeries { values, times: None, start: series.start, step: Some(series.step) })
    }
}

const DETECTED: &[Column<DetectedAnomaly>] = &[
    Column::new("Time", |anomaly| format_time(anomaly.time)),
    Column::number("Value", |anomaly| Unit::Number.format(anomaly.value)),
    Column::new("Expected", |anomaly| {
        format!("{} to {}", Unit::Number.format(anomaly.lower), Unit::Number.format(anomaly.upper))
    }),
    Column::new("Kind", |anomaly| one_line(&anomaly.kind)),
    Column::number("Score", |anomaly| format!("{:.2}", anomaly.score)),
];

pub async fn run(session: &Session, globals: &Globals, command: AnomalyCommand) -> Result<()> {
    match command {
        AnomalyCommand::List { open } => list(session, globals, open).await,
        AnomalyCommand::Detect { file, min_change } => {
            let body = DetectionRequest { series: file.read()?, resolution: min_change };
            let response =
                session.client.call(ApiRequest::post("/v1/anomalies/detect", &body)).await?;
            session.print(&response.value, format_detection)
        }
    }
}

async fn list(session: &Session, globals: &Globals, open: bool) -> Result<()> {
    let project = globals.project.clone().or_else(|| variable(PROJECT_ENV));
    let path = format!("/v1/anomalies{}", query(project.as_deref().map(|name| ("project", name))));
    let response = session.client.get(&path).await?;

    let mut listed = field!(AnomalyList, items).get(&response).clone();
    if open && let Some(items) = listed.as_array_mut() {
        items.retain(|item| field!(Anomaly, ended).get(item).is_null());
    }

    let items: Vec<Anomaly> = decode(&listed)?;
    if session.is_table() && items.is_empty() {
        output::note("no anomalies");
        return Ok(());
    }
    session.report(&table::lines(items.iter().map(format_anomaly)), &listed)
}

/// A heading and the sentence, which a table would cut off before it names the cause.
fn format_anomaly(anomaly: &Anomaly) -> String {
    let state = anomaly.ended.map_or_else(
        || "open".to_owned(),
        |ended| format!("lasted {}", duration(ended.since(anomaly.started))),
    );
    let subject = &anomaly.subject;
    let scope = subject.project.as_ref().map_or("node", |project| project.as_str());
    let started = seconds(anomaly.started);
    format!(
        "{started}  {scope}/{}  {state}\n  {}",
        one_line(&subject.name),
        one_line(&anomaly.summary)
    )
}

fn format_detection(detection: &Detection) -> String {
    let count = detection.scores.len();
    let warm_up = detection.warm_up;
    if count <= warm_up {
        return format!("the series has {count} samples; detection begins after {warm_up}");
    }
    if detection.anomalies.is_empty() {
        return format!("no anomalies in {count} samples");
    }
    table::list(DETECTED, &detection.anomalies, now())
}

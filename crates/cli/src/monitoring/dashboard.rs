//! `novacron dashboard …`

use clap::Args;
use novacron_model::monitoring::dashboard::{DashboardPanel, DashboardSpec};
use novacron_model::{Dashboard, Object};

use crate::client::text::one_line;
use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::table::{Column, lines, text};
use crate::verbs::{Help, Resource};

impl Resource for Dashboard {
    const HELP: Help = Help {
        placeholder: "DASHBOARD",
        create: "Save a dashboard for the web console",
        list: "List saved dashboards",
        set: "Replace the panels of a dashboard, or change its labels",
        delete: "Delete saved dashboards",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::number("Panels", |dashboard| text(&dashboard.status.panels)),
        Column::AGE,
        Column::detail("Queries", |dashboard| {
            let panels = dashboard.spec.panels.iter();
            lines(panels.map(|panel| one_line(&format!("{}: {}", panel.title, panel.expr))))
        }),
        Column::LABELS,
        Column::OWNER,
    ];
    type Create = PanelFlags;
    type Set = PanelFlags;

    fn create_spec(flags: &PanelFlags) -> Result<Partial<DashboardSpec>> {
        Self::set_spec(flags)
    }

    fn set_spec(flags: &PanelFlags) -> Result<Partial<DashboardSpec>> {
        let mut spec = Partial::<DashboardSpec>::new();
        spec.set_nonempty(field!(panels), &flags.panels);
        Ok(spec)
    }
}

#[derive(Debug, Clone, Args)]
pub struct PanelFlags {
    /// Chart of a query; may be repeated
    #[arg(long = "panel", value_name = "TITLE=PROMQL", value_parser = panel)]
    panels: Vec<Partial<DashboardPanel>>,
}

fn panel(text: &str) -> Result<Partial<DashboardPanel>, String> {
    let (title, expr) = text.split_once('=').ok_or("write TITLE=QUERY")?;
    Ok(Partial::<DashboardPanel>::new()
        .with(field!(title), title.trim())
        .with(field!(expr), expr.trim()))
}

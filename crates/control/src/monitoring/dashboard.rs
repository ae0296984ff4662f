//! Admission of saved dashboards.

use novacron_model::monitoring::dashboard::{DashboardSpec, DashboardStatus};
use novacron_model::request::Draft;
use novacron_model::{Dashboard, Error, Object, Result};
use novacron_store::{Snapshot, Txn};

use super::validate;
use crate::admission::{Admitted, Request, Resource};

/// Per project.
const DASHBOARDS_MAX: usize = 50;
const PANELS_MAX: usize = 24;
const TITLE_BYTES_MAX: usize = 200;

impl Resource for Dashboard {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        check(&draft.spec)?;

        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        validate::count::<Self>(request, DASHBOARDS_MAX)?;

        let status = DashboardStatus::default();
        let dashboard = Object::<Self> { meta, spec: draft.spec, status };
        request.put_new(&mut txn, &dashboard, Vec::new())?;
        Ok(Admitted::done(txn))
    }

    fn check_change(_old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        check(&new.spec)
    }

    fn complete(_state: &Snapshot, dashboard: &mut Object<Self>) {
        dashboard.status.panels = dashboard.spec.panels.len() as u64;
    }
}

fn check(spec: &DashboardSpec) -> Result<()> {
    if spec.panels.len() > PANELS_MAX {
        let message = format!("a dashboard has at most {PANELS_MAX} panels");
        return Err(Error::invalid("spec.panels", message));
    }

    for (index, panel) in spec.panels.iter().enumerate() {
        validate::line(&format!("spec.panels[{index}].title"), &panel.title, TITLE_BYTES_MAX)?;
        validate::expression(&format!("spec.panels[{index}].expr"), &panel.expr)?;
    }
    Ok(())
}

//! High availability (HA) flags: what happens to a VM when its node fails.

use clap::{Args, ValueEnum};
use novacron_model::{Object, Vm};
use serde_json::Value;

use crate::args::put;
use crate::table::text;

#[derive(Debug, Clone, Default, Args)]
pub struct HaArgs {
    /// High availability policy: on node failure, do nothing or restart the VM on another node
    #[arg(long, value_enum)]
    ha: Option<Ha>,
    /// Restart order after a node failure; the lowest number starts first
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    restart_order: Option<i32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Ha {
    #[value(name = "none")]
    Stay,
    Restart,
}

impl HaArgs {
    /// Adds the given flags to `spec`.
    pub fn put(&self, spec: &mut Value) {
        let api_name = |ha| if ha == Ha::Stay { "none" } else { "restart" };
        put(spec, "ha", self.ha.map(api_name));
        put(spec, "restart_order", self.restart_order);
    }

    pub fn may_move(&self) -> bool {
        self.ha == Some(Ha::Restart)
    }
}

pub fn order(vm: &Object<Vm>) -> String {
    text(&Some(vm.spec.restart_order).filter(|order| *order != 0))
}

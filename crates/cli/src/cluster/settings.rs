//! `cluster settings` and `cluster set`: the settings of the whole cluster.

use clap::Args;
use novacron_model::Seconds;
use novacron_model::cluster::settings::{ClusterSettings, ClusterSettingsPatch};
use novacron_model::text::count;
use serde_json::Value;

use crate::client::ApiRequest;
use crate::decode::decode;
use crate::failure::Result;
use crate::session::Session;

const PATH: &str = "/v1/cluster/settings";

#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = true)]
pub struct SetArgs {
    /// What the console calls this cluster; "" removes the name
    #[arg(long)]
    name: Option<String>,
    /// Keep the CPUs and memory of every stopped VM reserved on its node
    #[arg(long, value_name = "true|false")]
    reserve_stopped_vms: Option<bool>,
    /// Encrypt the traffic of managed networks and replicated pools between nodes, with WireGuard
    #[arg(long, value_name = "true|false")]
    encrypt_overlay: Option<bool>,
    /// How long a node may be silent before its VMs fail over: 5s to 5m [new clusters: 15s]
    #[arg(long, value_name = "DURATION")]
    ha_timeout: Option<Seconds>,
    /// Keep guests from storage, BMCs, the cluster's ports and other links [new clusters: true]
    #[arg(long, value_name = "true|false")]
    restrict_egress: Option<bool>,
    /// The hosts' links by which guests may leave; `default` is that of the default route
    #[arg(long, value_name = "LINK,...", value_delimiter = ',')]
    egress_links: Option<Vec<String>>,
    /// Move HA guests off a node that has lost a link or their pool [new clusters: true]
    #[arg(long, value_name = "true|false")]
    evacuate_impaired_nodes: Option<bool>,
    /// Refuse a start that leaves the HA VMs no room after the loss of this many hosts [default: 0]
    #[arg(long, value_name = "HOSTS")]
    ha_reserve: Option<u32>,
}

pub async fn show(session: &Session) -> Result<()> {
    report(session, &session.client.get(PATH).await?)
}

pub async fn set(session: &Session, args: &SetArgs) -> Result<()> {
    let patch = ClusterSettingsPatch {
        reserve_stopped_vms: args.reserve_stopped_vms,
        encrypt_overlay: args.encrypt_overlay,
        ha_timeout_seconds: args.ha_timeout,
        restrict_egress: args.restrict_egress,
        egress_links: args.egress_links.clone(),
        evacuate_impaired_nodes: args.evacuate_impaired_nodes,
        ha_reserve: args.ha_reserve,
        name: args.name.clone(),
    };
    report(session, &session.client.call(ApiRequest::patch(PATH, &patch)).await?.value)
}

fn report(session: &Session, response: &Value) -> Result<()> {
    let settings = decode::<ClusterSettings>(response)?;

    let name = match settings.name.as_str() {
        "" => "the cluster has no name".to_owned(),
        name => format!("the cluster is named \"{name}\""),
    };
    let stopped_vms = if settings.reserve_stopped_vms {
        "stopped VMs keep their CPUs and memory"
    } else {
        "stopped VMs release their CPUs and memory, unless they have --reserve-when-stopped"
    };
    let overlay = if settings.encrypt_overlay {
        "the overlay is encrypted; `novacron cluster members` shows each node's tunnels"
    } else {
        "the overlay is not encrypted"
    };
    let ha = format!("the HA timeout is {} s", settings.ha_timeout_seconds.0);
    let reserve = match settings.ha_reserve {
        0 => "no room is reserved for the loss of a host".to_owned(),
        hosts => format!("room is reserved for the loss of {}", count(hosts, "host")),
    };
    let evacuation = if settings.evacuate_impaired_nodes {
        "HA guests leave a node that has lost a link or their pool"
    } else {
        "HA guests stay on a node that has lost a link or their pool"
    };
    let egress = if !settings.restrict_egress {
        "guests can reach whatever their host can".to_owned()
    } else if settings.egress_links.is_empty() {
        "egress is restricted to the link of the default route".to_owned()
    } else {
        format!("egress is restricted to the links {}", settings.egress_links.join(", "))
    };

    session.report(
        &format!("{stopped_vms}\n{overlay}\n{ha}\n{reserve}\n{evacuation}\n{egress}\n{name}"),
        response,
    )
}

//! Real daemons and guests under the faults of hosts and networks. The cluster's own trouble must
//! never stop a healthy guest.

mod clocks;
mod endurance;
mod fault;
mod outages;
mod partial;
mod site;
mod upgrade;

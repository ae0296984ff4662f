//! `novacron cluster recover`: recovery from permanent quorum loss. This node's replica becomes the
//! cluster state, and the node is the only voter until others return.

use std::collections::BTreeSet;

use anyhow::{Result, anyhow, bail};
use novacron_base::file;
use novacron_cli::{Globals, RecoverArgs};
use novacron_cluster::{Membership, clock};
use novacron_control::cluster::member;
use novacron_model::{Member, Object};
use novacron_raft::{Options, Survivor};
use novacron_store::object;

use super::restore;
use crate::config::Config;
use crate::data_dir::{self, DataDir};

/// Replaces the store with one in which this node is the only voter, after a confirmation.
pub fn run(args: &RecoverArgs, globals: &Globals) -> Result<()> {
    let config = Config::read(args.config.as_deref())?;
    let path = std::path::absolute(config.data_dir(globals))?;
    if data_dir::in_use(&path) {
        bail!("a novacron server is using {}; stop it first", path.display());
    }
    if !path.join("store").exists() {
        bail!("{} holds no state: recover on a machine that was a member", path.display());
    }

    let data = DataDir::open(&path)?;
    restore::finish(data.path())?;

    let membership = Membership::load(&config.cluster_config(), data.path())?;
    let survivor = Survivor::read(&path.join("store"))?;
    if *survivor.voters() == BTreeSet::from([membership.number]) {
        bail!("node \"{}\" is already the only voter; just start it", membership.name);
    }

    let state = survivor.snapshot();
    let members = object::list::<Member>(&state, None);
    let Some(listed) = members.iter().find(|member| member.spec.number == membership.number) else {
        bail!("node \"{}\" is no longer a member", membership.name);
    };

    let others: Vec<&str> =
        members.iter().map(Object::name).filter(|other| *other != listed.name()).collect();
    let others = others.join(", ");
    eprintln!(
        "node \"{}\" will be the only voter, at revision {}. Any later commits are lost.\n\
         No VM starts until each of these nodes is back, fenced or removed: {others}",
        listed.name(),
        state.revision()
    );
    let confirmed = novacron_cli::confirm("Are most voters permanently lost?", args.yes);
    confirmed.map_err(|failure| anyhow!("{failure}"))?;

    let first_txn = member::recover(&state, clock::now(), listed.name())?;
    let replaced = restore::replace(&path, |staging| {
        let store = staging.join("new/store");
        restore::create_private_dir(&store)?;
        let options = Options { node: membership.number, ..Options::default() };
        survivor.create_store(&store, &options, &first_txn)?;
        Ok(file::sync(&staging.join("new"))?)
    })?;

    if let Some(replaced) = replaced {
        println!("the former store is in {}", replaced.display());
    }
    println!(
        "start the server here; then start the other nodes, or fence those that are powered off:"
    );
    println!("    novacron node fence NODE");
    Ok(())
}

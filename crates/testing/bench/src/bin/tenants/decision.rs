//! The latency of one authorization decision, computed from a snapshot without caching.

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use novacron_access::{AccessScope, Permission, UserPermissions};
use novacron_agent::Clock;
use novacron_model::{Grant, Project, User, UserRef};
use novacron_sim::{SimUser, SystemClock};
use novacron_store::{MemStore, Store, object};
use serde_json::{from_value, json};
use uuid::Uuid;

/// The number of users, and of projects.
const USERS: usize = 1000;
/// Each user has each of these roles in one project.
const ROLES: [&str; 3] = ["admin", "member", "viewer"];

/// The latency of each decision in microseconds.
pub async fn micros() -> Result<Vec<f64>> {
    let store = Arc::new(MemStore::new());
    store
        .commit(novacron_control::bootstrap(
            &store.snapshot(),
            SystemClock.now(),
            &mut Uuid::now_v7,
        )?)
        .await?;
    let admin = SimUser { store: store.clone(), clock: Arc::new(SystemClock) };
    let name = |number: usize| format!("n{}", number % USERS);
    for number in 0..USERS {
        admin.create::<Project>(&name(number), from_value(json!({}))?).await?;
        admin.create::<User>(&name(number), from_value(json!({}))?).await?;
    }
    let mut cases = Vec::new();
    for (offset, role) in ROLES.into_iter().enumerate() {
        for number in 0..USERS {
            let uid = object::expect::<User>(&store.snapshot(), None, &name(number))?.meta.uid;
            let (user, project) =
                (UserRef { name: name(number).parse()?, uid }, name(number + offset));
            let spec = from_value(json!({"role": role, "user": user, "project": project}))?;
            admin.create::<Grant>(&Uuid::now_v7().to_string(), spec).await?;
            cases.push((user, project, role != "viewer"));
        }
    }
    let start = Permission::find("vm", "start").context("no such permission")?;
    let timed = cases.iter().map(|(user, project, allowed)| {
        let started = Instant::now();
        let decision = UserPermissions::of(&store.snapshot(), user)
            .in_scope(AccessScope::Project(project))
            .has(start);
        ensure!(decision == *allowed, "a wrong decision");
        Ok(started.elapsed().as_secs_f64() * 1e6)
    });
    timed.collect()
}

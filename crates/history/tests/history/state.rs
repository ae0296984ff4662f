//! Fixtures: a store whose streams the tests write, and the histories copied from it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use novacron_history::Database;
use novacron_model::monitoring::audit;
use novacron_model::monitoring::audit::{AuditEntry, AuditResult};
use novacron_model::monitoring::chain::Verification;
use novacron_model::monitoring::history::Stream;
use novacron_model::{ObjectRef, ProjectName, Time};
use novacron_store::{MemStore, Snapshot, Store, Txn};
use sqlx::AssertSqlSafe;
use sqlx::any::AnyPoolOptions;
use tempfile::TempDir;
use uuid::Uuid;

pub const DAY: i64 = 24 * 60 * 60 * 1000;

/// An entry for an action on a VM on a given day.
pub fn entry(actor: &str, action: &str, vm: &str, day: i64) -> AuditEntry {
    let project = Some(ProjectName::new("default").unwrap());
    let (kind, name, uid) = ("vm".to_owned(), vm.to_owned(), Uuid::nil());
    AuditEntry {
        sequence: 0,
        time: Time(day * DAY),
        actor: actor.to_owned(),
        user: None,
        address: None,
        node: "n1".to_owned(),
        action: action.to_owned(),
        object: Some(ObjectRef { kind, project, name, uid }),
        result: AuditResult::Done,
        count: 1,
        changes: Vec::new(),
        also: Vec::new(),
        task: None,
        trace: None,
    }
}

/// Commits entries for `count` further days; `actor` distinguishes one state from another.
pub async fn append_entries(store: &MemStore, actor: &str, count: i64, keep: u64) {
    let first = i64::try_from(store.snapshot().stream_next(audit::STREAM)).unwrap();
    let mut txn = Txn::new();
    for day in first..first + count {
        txn.append_entry(audit::STREAM, keep, &entry(actor, "vm.start", &format!("v{day}"), day))
            .unwrap();
    }
    store.commit(txn).await.unwrap();
}

pub async fn store_with_entries(actor: &str, count: i64) -> Arc<MemStore> {
    let store = Arc::new(MemStore::new());
    append_entries(&store, actor, count, 10_000).await;
    store
}

/// The path of [`embedded`]'s file; it has characters that a URL must escape.
pub fn file(dir: &TempDir) -> PathBuf {
    dir.path().join("so ä? 100%.sqlite")
}

/// A database in a temporary directory.
pub async fn embedded(dir: &TempDir) -> Database {
    let database = Database::file(&file(dir)).await.unwrap();
    database.migrate_up().await.unwrap();
    database
}

/// Runs SQL directly on the file, as anyone with write access could.
pub async fn run(file: &Path, sql: &str) {
    let name = file.display().to_string().replace('%', "%25").replace('?', "%3F");
    let pool = AnyPoolOptions::new().connect(&format!("sqlite://{name}")).await.unwrap();
    sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(&pool).await.unwrap();
    pool.close().await;
}

pub async fn copy(state: &Snapshot, to: &Database) -> usize {
    novacron_history::copy(state, to, Stream::Audit, Time(7)).await.unwrap()
}

/// Verifies all entries of a database, wherever they start.
pub async fn verify(database: &Database) -> Verification {
    database.verify(Stream::Audit, Vec::new(), Time(i64::MAX)).await.unwrap()
}

/// The actors of the stored entries, oldest first.
pub async fn actors(database: &Database) -> Vec<String> {
    let entries = database.after(Stream::Audit, 0, 100_000).await.unwrap();
    let read = |text: &str| serde_json::from_str::<AuditEntry>(text).unwrap();
    entries.iter().map(|chained| read(chained.entry.get()).actor).collect()
}

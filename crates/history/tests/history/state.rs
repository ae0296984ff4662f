//! A store whose streams tests write, and the histories that are made of it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use novacron_history::Database;
use novacron_model::audit::{AuditEntry, AuditResult};
use novacron_model::chain::Verification;
use novacron_model::history::Stream;
use novacron_model::{ObjectRef, ProjectName, Time, audit};
use novacron_store::{MemStore, Snapshot, Store, Txn};
use sqlx::AssertSqlSafe;
use sqlx::any::AnyPoolOptions;
use tempfile::TempDir;
use uuid::Uuid;

pub const DAY: i64 = 24 * 60 * 60 * 1000;

/// What somebody does with a VM on a day.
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

/// Commits entries of `count` days, numbered on; `who` tells states apart.
pub async fn live(store: &MemStore, who: &str, count: i64, keep: u64) {
    let first = i64::try_from(store.snapshot().stream_next(audit::STREAM)).unwrap();
    let mut txn = Txn::new();
    for day in first..first + count {
        txn.tell(audit::STREAM, keep, &entry(who, "vm.start", &format!("v{day}"), day)).unwrap();
    }
    store.commit(txn).await.unwrap();
}

pub async fn lived(who: &str, count: i64) -> Arc<MemStore> {
    let store = Arc::new(MemStore::new());
    live(&store, who, count, 10_000).await;
    store
}

/// Where [`embedded`] puts its file: paths hold what URLs do not.
pub fn file(folder: &TempDir) -> PathBuf {
    folder.path().join("so ä? 100%.sqlite")
}

/// A database in a file that goes with the folder.
pub async fn embedded(folder: &TempDir) -> Database {
    let database = Database::file(&file(folder)).await.unwrap();
    database.migrate_up().await.unwrap();
    database
}

/// Runs SQL on a file as anybody could who may write it.
pub async fn run(file: &Path, sql: &str) {
    let name = file.display().to_string().replace('%', "%25").replace('?', "%3F");
    let pool = AnyPoolOptions::new().connect(&format!("sqlite://{name}")).await.unwrap();
    sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(&pool).await.unwrap();
    pool.close().await;
}

pub async fn copy(at: &Snapshot, to: &Database) -> usize {
    novacron_history::copy(at, to, Stream::Audit, Time(7)).await.unwrap()
}

/// Looks at all that a database has, wherever that begins.
pub async fn verify(database: &Database) -> Verification {
    database.verify(Stream::Audit, Vec::new(), Time(i64::MAX)).await.unwrap()
}

/// Who did what is there, oldest first.
pub async fn actors(database: &Database) -> Vec<String> {
    let lines = database.after(Stream::Audit, 0, 100_000).await.unwrap();
    let read = |text: &str| serde_json::from_str::<AuditEntry>(text).unwrap();
    lines.iter().map(|line| read(line.entry.get()).actor).collect()
}

//! Verifies a stream in a database: its hash chain, its start, and its search columns.

use novacron_model::monitoring::chain::{Hash, Head, Verification, Verifier};
use novacron_model::monitoring::history::{EntryAttributes, Stream};
use novacron_model::{Result, Time};
use sqlx::Row;
use sqlx::any::AnyRow;

use crate::database::Database;
use crate::entries::{line, signed};

impl Database {
    /// Verifies a stream, which must contain `expected` and every entry from `oldest` on.
    pub async fn verify(
        &self,
        stream: Stream,
        expected: Vec<Head>,
        oldest: Time,
    ) -> Result<Verification> {
        let (mut inspection, mut seen) = (Verifier::expecting(expected), 0);
        loop {
            let rows = sqlx::query(
                "SELECT sequence, former, hash, entry, time, level, actor, action, project, kind, name \
                 FROM entries WHERE stream = $1 AND replaced = 0 AND sequence > $2 \
                 ORDER BY sequence LIMIT 1000",
            );
            let rows = rows.bind(stream.name()).bind(signed(seen)).fetch_all(&self.pool).await;
            let rows = rows.map_err(|error| self.failed(&error))?;
            if rows.is_empty() {
                return Ok(inspection.end());
            }
            for row in &rows {
                let mut line = line(row);
                let facts = EntryAttributes::of(stream, line.entry.get());
                if seen == 0 && facts.time >= oldest {
                    inspection.report_missing_prefix(&line);
                }
                // Skip tasks: an older version may have extracted fewer columns from them.
                if stream != Stream::Tasks && !is_found_by(row, &facts) {
                    line.hash = Hash::default();
                }
                inspection.look(&line);
                seen = line.sequence;
            }
        }
    }
}

/// Whether a row's search columns match its text. A mismatch hides the row from searches although
/// the text is intact.
fn is_found_by(row: &AnyRow, facts: &EntryAttributes) -> bool {
    let object = facts.object.as_ref();
    let numbers = [("time", facts.time.0), ("level", facts.level as i64)];
    let texts = [
        ("actor", Some(&*facts.actor)),
        ("action", Some(&*facts.action)),
        ("project", object.and_then(|it| Some(it.project.as_ref()?.as_str()))),
        ("kind", object.map(|it| &*it.kind)),
        ("name", object.map(|it| &*it.name)),
    ];
    let text = |column| row.try_get::<Option<String>, _>(column).ok().flatten();
    numbers.into_iter().all(|(column, own)| row.try_get(column).ok() == Some(own))
        && texts.into_iter().all(|(column, own)| text(column).as_deref() == own)
}

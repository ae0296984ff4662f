//! Verifies a stream in a database: its hash chain, its start, and its search columns.

use novacron_model::monitoring::chain::{Hash, Head, Verification, Verifier};
use novacron_model::monitoring::history::{EntryAttributes, Stream};
use novacron_model::{Result, Time};
use sqlx::Row;
use sqlx::any::AnyRow;

use crate::database::Database;
use crate::entries::{decode_row, signed};

impl Database {
    /// Verifies a stream, which must contain `expected` and every entry from `oldest` on.
    pub async fn verify(
        &self,
        stream: Stream,
        expected: Vec<Head>,
        oldest: Time,
    ) -> Result<Verification> {
        let mut verifier = Verifier::expecting(expected);
        let mut last_sequence = 0;
        loop {
            let rows = sqlx::query(
                "SELECT sequence, former, hash, entry, time, level, actor, action, project, kind, name \
                 FROM entries WHERE stream = $1 AND replaced = 0 AND sequence > $2 \
                 ORDER BY sequence LIMIT 1000",
            );
            let rows =
                rows.bind(stream.name()).bind(signed(last_sequence)).fetch_all(&self.pool).await;
            let rows = rows.map_err(|error| self.failed(&error))?;
            if rows.is_empty() {
                return Ok(verifier.end());
            }

            for row in &rows {
                let mut chained = decode_row(row);
                let attributes = EntryAttributes::of(stream, chained.entry.get());
                // Pruning keeps the newest expired entry, so it cannot explain a missing prefix
                // here.
                if last_sequence == 0 && attributes.time >= oldest {
                    verifier.report_missing_prefix(&chained);
                }

                // Skip tasks: an older version may have extracted fewer columns from them.
                if stream != Stream::Tasks && !columns_match(row, &attributes) {
                    // A wrong hash makes the verifier report the entry.
                    chained.hash = Hash::default();
                }
                verifier.check_entry(&chained);
                last_sequence = chained.sequence;
            }
        }
    }
}

/// Whether a row's search columns match its text. A mismatch hides the row from searches although
/// the text is intact.
fn columns_match(row: &AnyRow, attributes: &EntryAttributes) -> bool {
    let object = attributes.object.as_ref();
    let numbers = [("time", attributes.time.0), ("level", attributes.level as i64)];
    let texts = [
        ("actor", Some(&*attributes.actor)),
        ("action", Some(&*attributes.action)),
        ("project", object.and_then(|object| Some(object.project.as_ref()?.as_str()))),
        ("kind", object.map(|object| &*object.kind)),
        ("name", object.map(|object| &*object.name)),
    ];

    let text = |column| row.try_get::<Option<String>, _>(column).ok().flatten();
    numbers.into_iter().all(|(column, expected)| row.try_get(column).ok() == Some(expected))
        && texts.into_iter().all(|(column, expected)| text(column).as_deref() == expected)
}

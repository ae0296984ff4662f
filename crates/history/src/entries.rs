//! The `entries` table: entries are written in order, and read by sequence number or by filter.

use novacron_model::monitoring::chain::{ChainEntry, Hash, Head};
use novacron_model::monitoring::history::{EntryAttributes, Filter, Stream};
use novacron_model::{Result, Seconds, Time};
use serde_json::value::RawValue;
use sqlx::any::AnyRow;
use sqlx::{Any, AssertSqlSafe, Row, Transaction};

use crate::database::Database;
use crate::sync::oldest;

const DAY: Seconds = Seconds(24 * 60 * 60);

/// Rows per insert statement. There are few sizes, so that few statements are prepared.
const SIZES: [usize; 3] = [256, 16, 1];

const COLUMNS: [&str; 13] = [
    "stream", "replaced", "sequence", "time", "level", "actor", "action", "project", "kind",
    "name", "former", "hash", "entry",
];

/// Rows that one statement deletes.
const DELETE_BATCH: i64 = 10_000;

impl Database {
    /// Adds entries atomically; existing entries are left unchanged.
    pub async fn add(&self, stream: Stream, entries: &[ChainEntry]) -> Result<()> {
        let mut txn = self.write().await?;
        let mut rest = entries;
        for size in SIZES {
            while let Some((batch, others)) = rest.split_at_checked(size) {
                let added = insert(&mut txn, stream, batch).await;
                added.map_err(|error| self.failed(&error))?;
                rest = others;
            }
        }

        txn.commit().await.map_err(|error| self.failed(&error))
    }

    /// The newest entry.
    pub async fn newest(&self, stream: Stream) -> Result<Option<Head>> {
        let row = sqlx::query(
            "SELECT sequence, hash FROM entries WHERE stream = $1 AND replaced = 0 \
             ORDER BY sequence DESC LIMIT 1",
        );
        let row = row.bind(stream.name()).fetch_optional(&self.pool).await;
        let row = row.map_err(|error| self.failed(&error))?;
        Ok(row
            .map(|row| Head { sequence: number(&row, 0), hash: hash(&row, 1).unwrap_or_default() }))
    }

    /// Entries after a sequence number, oldest first.
    pub async fn after(
        &self,
        stream: Stream,
        sequence: u64,
        limit: usize,
    ) -> Result<Vec<ChainEntry>> {
        let rows = sqlx::query(
            "SELECT sequence, former, hash, entry FROM entries \
             WHERE stream = $1 AND replaced = 0 AND sequence > $2 ORDER BY sequence LIMIT $3",
        );
        let rows = rows.bind(stream.name()).bind(signed(sequence)).bind(signed(limit as u64));
        let rows = rows.fetch_all(&self.pool).await.map_err(|error| self.failed(&error))?;
        Ok(rows.iter().map(decode_row).collect())
    }

    /// Entries before a sequence number that match a filter, newest first.
    pub async fn search(
        &self,
        stream: Stream,
        filter: &Filter,
        before: u64,
        limit: usize,
    ) -> Result<Vec<ChainEntry>> {
        let (kind, name) = filter.object.clone().unzip();
        let texts = [
            ("project", filter.project.clone()),
            ("kind", kind),
            ("name", name),
            ("actor", filter.actor.clone()),
            ("action", filter.action.clone()),
        ];
        let numbers = [
            ("level >=", filter.level.map(|level| level as i64)),
            ("time >=", filter.since.map(|since| since.0)),
            ("time <", filter.until.map(|until| until.0)),
        ];
        let texts = texts.into_iter().filter_map(|(column, value)| Some((column, value?)));
        let numbers = numbers.into_iter().filter_map(|(column, value)| Some((column, value?)));
        let texts: Vec<_> = texts.collect();
        let numbers: Vec<_> = numbers.collect();

        // The filter's values are bound, never put into the SQL text. They follow `$1` and `$2`.
        let conditions = texts.iter().map(|(column, _)| format!("{column} ="));
        let conditions = conditions.chain(numbers.iter().map(|(column, _)| (*column).to_owned()));
        let conditions = conditions
            .zip(3..)
            .map(|(comparison, position)| format!(" AND {comparison} ${position}"));
        let sql = format!(
            "SELECT sequence, former, hash, entry FROM entries \
             WHERE stream = $1 AND replaced = 0 AND sequence < $2{} \
             ORDER BY sequence DESC LIMIT {limit}",
            conditions.collect::<String>()
        );

        let mut query = sqlx::query(AssertSqlSafe(sql)).bind(stream.name()).bind(signed(before));
        for (_, text) in texts {
            query = query.bind(text);
        }
        for (_, number) in numbers {
            query = query.bind(number);
        }

        let rows = query.fetch_all(&self.pool).await.map_err(|error| self.failed(&error))?;
        Ok(rows.iter().map(decode_row).collect())
    }

    /// The gaps in a stream, as the sequence numbers before and after each. A gap at the start
    /// begins at 0.
    pub(crate) async fn gaps(&self, stream: Stream) -> Result<Vec<(u64, u64)>> {
        let gaps = sqlx::query(
            "SELECT previous, sequence FROM ( \
                 SELECT sequence, coalesce(lag(sequence) OVER (ORDER BY sequence), 0) AS previous \
                 FROM entries WHERE stream = $1 AND replaced = 0 \
             ) AS pairs WHERE sequence > previous + 1 ORDER BY sequence",
        );
        let gaps = gaps.bind(stream.name()).fetch_all(&self.pool).await;
        let gaps = gaps.map_err(|error| self.failed(&error))?;
        Ok(gaps.iter().map(|row| (number(row, 0), number(row, 1))).collect())
    }

    /// Marks entries from a sequence number on as replaced, because another state superseded
    /// theirs.
    pub(crate) async fn mark_replaced(&self, stream: Stream, from: u64, now: Time) -> Result<()> {
        // `replaced` is part of the key, so two replacements at the same time get distinct values.
        let statement = sqlx::query(
            "UPDATE entries SET replaced = ( \
                 SELECT CASE WHEN max(replaced) >= $1 THEN max(replaced) + 1 ELSE $1 END \
                 FROM entries WHERE stream = $2 \
             ) WHERE stream = $2 AND replaced = 0 AND sequence >= $3",
        );
        let statement = statement.bind(now.0.max(1)).bind(stream.name()).bind(signed(from));
        statement.execute(&self.pool).await.map(drop).map_err(|error| self.failed(&error))
    }

    /// Deletes the entries that are older than the retention period `keep`; zero means forever.
    ///
    /// Days on which nothing was logged do not count. A clock that jumps ahead by years therefore
    /// ages the log by one day.
    pub async fn prune_expired(&self, keep: Seconds, now: Time) -> Result<()> {
        if keep.0 == 0 {
            return Ok(());
        }

        // Today is not over, so it comes on top of the retained days.
        let retained_days = signed(keep.0.div_ceil(DAY.0));
        let day_millis = Time(0).plus(DAY).0;
        let statement = "SELECT DISTINCT time / $1 AS day FROM entries \
            ORDER BY day DESC LIMIT 1 OFFSET $2";
        let query = sqlx::query(statement).bind(day_millis).bind(retained_days);
        let first_day = query.fetch_optional(&self.pool).await;
        let Some(first_day) = first_day.map_err(|error| self.failed(&error))? else {
            return Ok(());
        };

        let first_retained = Time(signed(number(&first_day, 0)) * day_millis);
        self.prune(oldest(keep, now).min(first_retained)).await
    }

    /// Deletes entries older than `before`, except the newest of them. That one marks where the
    /// stream continues, and proves that no newer entry was deleted.
    pub async fn prune(&self, before: Time) -> Result<()> {
        for stream in Stream::ALL {
            self.prune_stream(stream, before.0).await.map_err(|error| self.failed(&error))?;
        }
        Ok(())
    }

    /// Applies [`Self::prune`] to one stream, in batches. A replaced entry expires by the time of
    /// its replacement.
    async fn prune_stream(&self, stream: Stream, before: i64) -> sqlx::Result<()> {
        let statement = "DELETE FROM entries WHERE stream = $1 AND replaced > 0 AND replaced < $2";
        sqlx::query(statement).bind(stream.name()).bind(before).execute(&self.pool).await?;

        let unexpired = "SELECT sequence FROM entries WHERE stream = $1 AND replaced = 0 \
             AND time >= $2 ORDER BY sequence LIMIT 1";
        let last = "SELECT sequence FROM entries WHERE stream = $1 AND replaced = 0 \
            ORDER BY sequence DESC LIMIT 1";
        let unexpired = sqlx::query(unexpired).bind(stream.name()).bind(before);
        let keep_from = match unexpired.fetch_optional(&self.pool).await? {
            Some(unexpired) => Some(number(&unexpired, 0).saturating_sub(1)),
            None => sqlx::query(last)
                .bind(stream.name())
                .fetch_optional(&self.pool)
                .await?
                .map(|last| number(&last, 0)),
        };
        let Some(keep_from) = keep_from.map(signed) else { return Ok(()) };

        loop {
            let first = "SELECT sequence FROM entries WHERE stream = $1 AND replaced = 0 \
                ORDER BY sequence LIMIT 1";
            let first = sqlx::query(first).bind(stream.name()).fetch_one(&self.pool).await?;
            let upto = keep_from.min(signed(number(&first, 0)) + DELETE_BATCH);

            let sweep = "DELETE FROM entries WHERE stream = $1 AND replaced = 0 AND sequence < $2";
            sqlx::query(sweep).bind(stream.name()).bind(upto).execute(&self.pool).await?;
            if upto == keep_from {
                return Ok(());
            }
        }
    }
}

/// Inserts the entries and their search columns with one statement, and skips existing ones.
async fn insert(
    txn: &mut Transaction<'static, Any>,
    stream: Stream,
    entries: &[ChainEntry],
) -> sqlx::Result<()> {
    let width = COLUMNS.len();
    let row = |row: usize| {
        let placeholders: Vec<_> =
            (1..=width).map(|position| format!("${}", row * width + position)).collect();
        format!("({})", placeholders.join(", "))
    };
    let rows: Vec<String> = (0..entries.len()).map(row).collect();
    let columns = COLUMNS.join(", ");
    let rows = rows.join(", ");
    let sql = format!("INSERT INTO entries ({columns}) VALUES {rows} ON CONFLICT DO NOTHING");

    let mut query = sqlx::query(AssertSqlSafe(sql));
    for chained in entries {
        let attributes = EntryAttributes::of(stream, chained.entry.get());
        let object = attributes.object;
        let project =
            object.as_ref().and_then(|object| object.project.as_ref()).map(ToString::to_string);
        // The values are bound in the order of `COLUMNS`.
        query = query
            .bind(stream.name())
            .bind(0_i64)
            .bind(signed(chained.sequence))
            .bind(attributes.time.0)
            .bind(attributes.level as i64)
            .bind(attributes.actor)
            .bind(attributes.action)
            .bind(project)
            .bind(object.as_ref().map(|object| object.kind.clone()))
            .bind(object.map(|object| object.name))
            .bind(chained.former.map(|hash| hash.to_string()))
            .bind(chained.hash.to_string())
            .bind(chained.entry.get());
    }

    query.execute(&mut **txn).await.map(drop)
}

/// Decodes a row of `sequence, former, hash, entry`. A corrupted row still yields an entry, which
/// fails verification.
pub(crate) fn decode_row(row: &AnyRow) -> ChainEntry {
    let text: String = row.try_get(3).unwrap_or_default();
    let entry = RawValue::from_string(text.clone());
    let entry = entry.or_else(|_| serde_json::value::to_raw_value(&text)).unwrap_or_default();
    ChainEntry {
        sequence: number(row, 0),
        former: hash(row, 1),
        hash: hash(row, 2).unwrap_or_default(),
        entry: entry.into(),
    }
}

fn number(row: &AnyRow, column: usize) -> u64 {
    row.try_get::<i64, _>(column)
        .ok()
        .and_then(|value| u64::try_from(value).ok())
        .unwrap_or_default()
}

fn hash(row: &AnyRow, column: usize) -> Option<Hash> {
    row.try_get::<Option<String>, _>(column).ok()??.parse().ok()
}

/// SQL has no unsigned integers; these values stay far below `i64::MAX`.
pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

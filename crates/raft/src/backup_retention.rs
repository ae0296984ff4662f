//! The daemon's directory of automatic state backups: one per day, keeping only the newest, and at
//! most one interim backup, which is newer than those.
//!
//! A backup is written to a temporary file and renamed, so each one is complete. The clock can be
//! set back, so backups dated in the future do not count.
//!
//! Only a later backup of the same history supersedes a backup. Any other may have the only copy of
//! a volume's key, so it is moved to `kept/` instead of being replaced or removed.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use novacron_base::file::{self, AtomicFile, PART_SUFFIX};
use novacron_model::Time;
use novacron_model::calendar::Retention;

use crate::backup::Head;
use crate::{Backup, BackupError};

const DAY_MS: u64 = 24 * 3600 * 1000;
const PREFIX: &str = "state-";
const SUFFIX: &str = ".backup";
const INTERIM: &str = "state-interim.backup";
const KEPT: &str = "kept";

/// The place of a new backup in the history of its store; see [`Head::history`].
#[derive(Debug, Clone, Copy)]
pub struct HistoryPosition<'a> {
    pub history: &'a str,
    pub revision: u64,
}

/// The state backups in a directory, which need not exist yet.
#[derive(Debug, Clone)]
pub struct BackupDir {
    dir: PathBuf,
    keep: usize,
}

impl BackupDir {
    /// `keep` is the number of backups to retain; zero disables backups.
    pub fn new(dir: PathBuf, keep: usize) -> Self {
        Self { dir, keep }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn is_enabled(&self) -> bool {
        self.keep > 0
    }

    /// Whether a daily backup is due.
    pub fn is_due(&self, now: Time) -> bool {
        self.is_enabled() && is_due(self.times().into_iter(), now)
    }

    /// Stores the output of `write` as the backup for `now`, then removes the interim backup and
    /// those beyond the retention count. A failed write leaves nothing behind.
    pub fn add(
        &self,
        now: Time,
        position: HistoryPosition<'_>,
        write: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        let path = self.write_file(&file_name(now), position, write)?;

        let expired = surplus(self.times(), now, self.keep).into_iter().map(file_name);
        for old in expired.chain([INTERIM.to_owned()]) {
            self.keep_unless_superseded(&old, position)?;
            match fs::remove_file(self.dir.join(&old)) {
                Ok(()) => tracing::info!(file = %old, "deleted a superseded state backup"),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(path)
    }

    /// Replaces the interim backup, which takes the place of no daily one.
    pub fn add_interim(
        &self,
        position: HistoryPosition<'_>,
        write: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        self.write_file(INTERIM, position, write)
    }

    fn write_file(
        &self,
        name: &str,
        position: HistoryPosition<'_>,
        write: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        self.remove_partial_files()?;
        self.keep_unless_superseded(name, position)?;

        let path = self.dir.join(name);
        AtomicFile::new(&path).private().write_with(write)?;
        Ok(path)
    }

    /// Moves the backup `name` to `kept/` before the caller replaces or deletes it, unless the new
    /// backup at `position` is known to supersede it.
    ///
    /// A history is an unbroken sequence of commits; a restore or a recovery begins a new one. The
    /// new backup supersedes only those of its own history, up to its own revision. Any other
    /// backup may have the only copy of a volume's encryption key.
    fn keep_unless_superseded(&self, name: &str, position: HistoryPosition<'_>) -> io::Result<()> {
        let path = self.dir.join(name);
        let kept_name = match Backup::read(&path).map(|backup| backup.head) {
            Ok(head) if head.history == position.history && head.revision <= position.revision => {
                return Ok(());
            }
            Err(BackupError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                return Ok(());
            }
            // The name comes from the creation time, because the interim backup (an extra one since
            // the last daily backup) has no date in its name.
            Ok(head) => file_name(head.created),
            // An unreadable backup may be of any history.
            Err(_) => name.to_owned(),
        };

        let kept = self.dir.join(KEPT);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&kept)?;

        // A rename would replace a backup that was kept earlier under the same name.
        let mut target = kept.join(&kept_name);
        let mut number = 1;
        while target.try_exists()? {
            number += 1;
            target = kept.join(kept_name.replace(SUFFIX, &format!("-{number}{SUFFIX}")));
        }

        fs::rename(&path, &target)?;
        tracing::warn!(path = %target.display(), "kept a state backup of another history");
        file::sync(&kept)
    }

    /// The backups of all histories, and an error for each file or directory that cannot be read.
    pub fn list(&self) -> Vec<Result<(PathBuf, Head), BackupError>> {
        let mut backups = Vec::new();
        for dir in [self.dir.clone(), self.dir.join(KEPT)] {
            match backup_files(&dir) {
                Ok(paths) => {
                    for path in paths {
                        backups.push(Backup::read(&path).map(|backup| (path, backup.head)));
                    }
                }
                Err(source) if source.kind() == io::ErrorKind::NotFound => {}
                Err(source) => {
                    backups.push(Err(BackupError::Io { file: dir.display().to_string(), source }));
                }
            }
        }

        // Other programs use the same suffix.
        backups.retain(|backup| !matches!(backup, Err(BackupError::Foreign { .. })));
        backups
    }

    /// The newest backup that is not damaged.
    pub fn newest(&self) -> Option<PathBuf> {
        let mut times = self.times();
        times.sort_unstable();

        let read_dated = |path: PathBuf| Some((Backup::read(&path).ok()?.head.created, path));
        let mut newest_first = times.into_iter().rev().map(|time| self.dir.join(file_name(time)));
        let daily = newest_first.find_map(read_dated);
        let interim = read_dated(self.dir.join(INTERIM));
        daily.max(interim).map(|(_, path)| path)
    }

    /// The timestamps of the backups; other files in the directory are ignored.
    fn times(&self) -> Vec<Time> {
        let Ok(entries) = fs::read_dir(&self.dir) else { return Vec::new() };
        entries.flatten().filter_map(|entry| parse_file_name(entry.file_name().to_str()?)).collect()
    }

    /// Removes partial files left by a daemon that crashed while writing.
    fn remove_partial_files(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.dir)?.flatten() {
            let name = entry.file_name();
            let final_name = name.to_str().and_then(|name| name.strip_suffix(PART_SUFFIX));
            if final_name.is_some_and(|name| name == INTERIM || parse_file_name(name).is_some()) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

fn backup_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir)? {
        paths.push(entry?.path());
    }
    paths.retain(|path| path.to_string_lossy().ends_with(SUFFIX));
    Ok(paths)
}

/// `state-20260131T120000Z.backup`.
fn file_name(time: Time) -> String {
    let stamp = Time(time.0.div_euclid(1000) * 1000).to_string();
    let stamp: String = stamp.chars().filter(|c| !matches!(c, '-' | ':')).collect();
    format!("{PREFIX}{stamp}{SUFFIX}")
}

fn parse_file_name(name: &str) -> Option<Time> {
    let stamp = name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?;
    let part = |range: std::ops::Range<usize>| stamp.get(range);
    let text = format!(
        "{}-{}-{}T{}:{}:{}Z",
        part(0..4)?,
        part(4..6)?,
        part(6..8)?,
        part(9..11)?,
        part(11..13)?,
        part(13..15)?
    );

    // Require the exact name, so that a file renamed by a user is not treated as a backup.
    text.parse().ok().filter(|time| file_name(*time) == name)
}

fn is_due(mut times: impl Iterator<Item = Time>, now: Time) -> bool {
    !times.any(|time| time <= now && now.since(time) < DAY_MS)
}

/// The backups to delete: those dated in the future first, then the oldest.
fn surplus(times: Vec<Time>, now: Time, keep: usize) -> Vec<Time> {
    Retention::newest(keep).expired(times, |time| *time, now)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    const HOUR_MS: i64 = 3_600_000;
    const FIRST: HistoryPosition<'static> = HistoryPosition { history: "first", revision: 0 };

    #[test]
    fn file_name_encodes_the_time() {
        let now: Time = "2026-01-31T12:34:56.789Z".parse().unwrap();
        assert_eq!(file_name(now), "state-20260131T123456Z.backup");
        assert_eq!(parse_file_name(&file_name(now)), Some(Time(now.0 - 789)));
        let by_hand = "state-20260131T123456Z-mine.backup";
        for foreign in ["state-.backup", "state-20260131T123456Z", "other", by_hand] {
            assert_eq!(parse_file_name(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn one_backup_per_day_despite_clock_changes() {
        let at = |hours: i64| Time(hours * HOUR_MS);
        let due = |hours: &[i64], now| is_due(hours.iter().map(|hour| at(*hour)), at(now));
        assert!(due(&[], 0));
        assert!(!due(&[0], 23));
        assert!(due(&[0], 24));
        assert!(due(&[500], 24), "one from the future does not count");
    }

    #[test]
    fn future_backups_are_removed_before_the_oldest() {
        let at = |hours: i64| Time(hours * HOUR_MS);
        let times = |hours: &[i64]| hours.iter().map(|hour| at(*hour)).collect::<Vec<_>>();
        assert_eq!(surplus(times(&[3, 1, 2]), at(9), 2), times(&[1]));
        assert_eq!(surplus(times(&[3, 1, 20]), at(9), 2), times(&[20]));
        assert!(surplus(times(&[1]), at(9), 7).is_empty());
    }

    #[test]
    fn an_interim_backup_displaces_no_daily_one_and_lasts_until_the_next() {
        let dir = tempfile::tempdir().unwrap();
        let backups = BackupDir::new(dir.path().to_owned(), 1);
        let daily = backups.add(Time(0), FIRST, |file| file.write_all(b"daily")).unwrap();
        let interim = backups.add_interim(FIRST, |file| file.write_all(b"interim")).unwrap();
        let tomorrow = Time(24 * HOUR_MS);
        assert!(daily.exists() && interim.exists() && backups.is_due(tomorrow));
        backups.add(tomorrow, FIRST, |file| file.write_all(b"daily")).unwrap();
        assert!(!interim.exists());
    }

    #[test]
    fn only_backups_of_the_same_history_expire() {
        let dir = tempfile::tempdir().unwrap();
        let backups = BackupDir::new(dir.path().to_owned(), 1);
        let state = novacron_store::Snapshot::new(novacron_store::State::load(0, []).into());
        for (day, history) in (0..).zip(["first", "first", "second", "second"]) {
            let now = Time(day * 24 * HOUR_MS);
            let write = |file: &mut File| {
                crate::backup::write(&state, "a", history, now, [].into(), &mut |chunk| {
                    file.write_all(chunk)
                })
            };
            let position = HistoryPosition { history, revision: 0 };
            backups.add(now, position, write).unwrap();
            backups.add_interim(position, write).unwrap();
        }

        let mut days: Vec<i64> = backups
            .list()
            .iter()
            .flatten()
            .map(|(_, head)| head.created.0 / HOUR_MS / 24)
            .collect();
        days.sort_unstable();
        assert_eq!(days, [1, 1, 3, 3]);
    }

    #[test]
    fn an_unreadable_backup_is_listed_as_an_error() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(INTERIM)).unwrap();
        fs::write(dir.path().join("database.backup"), "the file of another program").unwrap();

        let listed = BackupDir::new(dir.path().to_owned(), 1).list();
        assert!(matches!(&listed[..], [Err(BackupError::Io { .. })]));
    }

    #[test]
    fn failed_backup_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let backups = BackupDir::new(dir.path().join("backups"), 2);
        let now = Time(1_000_000);
        let error = backups.add(now, FIRST, |file| {
            file.write_all(b"half")?;
            Err(io::ErrorKind::StorageFull.into())
        });
        assert_eq!(error.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read_dir(dir.path().join("backups")).unwrap().count(), 0);
        assert!(backups.is_due(now));
        backups.add(now, FIRST, |file| file.write_all(b"whole")).unwrap();
        assert!(!backups.is_due(now));
    }
}

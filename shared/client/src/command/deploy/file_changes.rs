//! Tells `watch` when the files of its app have changed.
//!
//! A background thread waits for file system events, and then takes a [`Snapshot`] with the checksums of all watched
//! files. Events only say when to look. The comparison of snapshots decides whether there is something to deploy.

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, SystemTime};

use cdkd_client::{Error, Result};
use cdkd_core::Code;
use notify::{ErrorKind, Event, PathOp, RecommendedWatcher, Watcher as _};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::app::settings::unusable;
use crate::deploy::watched_files::{Snapshot, WatchedFiles};

/// How long the files have to stay unchanged before a snapshot is sent, because an editor may save several files at
/// once.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// The receiving end of the background thread.
pub struct FileChanges {
    app_folder: PathBuf,
    snapshots: UnboundedReceiver<Result<Snapshot>>,
    /// The files as they were when the last deploy began.
    at_last_deploy: Snapshot,
    /// Whether the last deploy was started only because of an edit that had already been undone.
    was_for_undone_edit: bool,
}

impl FileChanges {
    pub fn watch(files: WatchedFiles) -> Self {
        let app_folder = files.app_folder.clone();
        // `snapshot` takes the checksums of unchanged files from an earlier snapshot. There is none yet.
        let initial_snapshot = files.snapshot(&Snapshot::default());

        let (sender, snapshots) = unbounded_channel();
        let snapshot_for_thread = initial_snapshot.clone();
        thread::spawn(move || {
            if let Err(error) = send_snapshots(&files, snapshot_for_thread, &sender) {
                let _may_have_ended = sender.send(Err(error));
            }
        });
        Self { app_folder, snapshots, at_last_deploy: initial_snapshot, was_for_undone_edit: false }
    }

    /// Returns the number of watched files.
    pub fn count(&self) -> usize {
        self.at_last_deploy.files.len()
    }

    /// Waits until there is something to deploy, and returns a file that has changed. The last deploy has ended at
    /// `idle_since`.
    pub async fn next(&mut self, idle_since: SystemTime) -> Result<String> {
        loop {
            // This waits for a snapshot, and also takes all that have arrived during the last deploy.
            let mut received = Vec::new();
            self.snapshots.recv_many(&mut received, usize::MAX).await;
            let mut intermediate: Vec<Snapshot> = received.into_iter().collect::<Result<_>>()?;
            let latest = intermediate.pop().ok_or_else(|| {
                Error::with_code(Code::InternalError, "`watch` has stopped receiving file changes")
            })?;

            let changed = changed_file(&self.at_last_deploy, &latest, idle_since);

            // For example, the user edits a file during a deploy, and undoes the edit before the deploy ends. The
            // synthesis may have read the edit, so another deploy is needed although the files look unchanged.
            //
            // But a build script may edit and restore a file in each synthesis, and `watch` would then never stop
            // deploying. So an undone edit does not start two deploys in a row.
            let undone_edit = if self.was_for_undone_edit {
                None
            } else {
                temporarily_edited_file(&self.at_last_deploy, &intermediate)
            };

            if let Some(file) = changed.or(undone_edit) {
                let name = file.strip_prefix(&self.app_folder).unwrap_or(file).display().to_string();
                self.was_for_undone_edit = changed.is_none();
                self.at_last_deploy = latest;
                return Ok(name);
            }
        }
    }
}

/// Returns a file that was added, changed or removed.
///
/// A file that was saved with the same content counts too, but only if it was saved after the last deploy had ended
/// (`idle_since`). During a deploy, the synthesis itself may rewrite files, as `tsc` does.
fn changed_file<'s>(before: &'s Snapshot, after: &'s Snapshot, idle_since: SystemTime) -> Option<&'s Path> {
    for path in before.files.keys().chain(after.files.keys()) {
        let is_changed = match (before.files.get(path), after.files.get(path)) {
            (Some(old), Some(new)) => {
                let was_saved_since_deploy = old != new && new.modified > Some(idle_since);
                old.size_and_checksum() != new.size_and_checksum() || was_saved_since_deploy
            }
            // The file was added or removed.
            _ => true,
        };
        if is_changed {
            return Some(path.as_path());
        }
    }
    None
}

/// Returns a file whose content in one of the `intermediate` snapshots differs from its content `before`.
fn temporarily_edited_file<'s>(before: &Snapshot, intermediate: &'s [Snapshot]) -> Option<&'s Path> {
    for snapshot in intermediate {
        for (path, state) in &snapshot.files {
            if before.files.get(path).is_some_and(|old| old.size_and_checksum() != state.size_and_checksum())
            {
                return Some(path.as_path());
            }
        }
    }
    None
}

/// Sends a snapshot whenever the files have changed and then stayed the same for `SETTLE_TIME`. This is the body of the
/// background thread.
fn send_snapshots(
    files: &WatchedFiles,
    mut last_sent: Snapshot,
    sender: &UnboundedSender<Result<Snapshot>>,
) -> Result<()> {
    let mut last_seen = last_sent.clone();

    while !sender.is_closed() {
        // The user may have added a folder, so each round subscribes again. A change between two subscriptions causes
        // no event, but the snapshot below finds it. The subscription lasts until `_watcher` is dropped.
        let (_watcher, events) = subscribe(&last_seen.folders).map_err(|error| {
            unusable(&files.app_folder, &error)
                .hint("leave large folders out with `watch.exclude` in `cdk.json`")
        })?;
        thread::sleep(SETTLE_TIME);

        let current = files.snapshot(&last_seen);
        if current != last_seen {
            // The files are still changing, so nothing is sent before they have settled.
            last_seen = current;
            continue;
        }
        if current != last_sent {
            last_sent = current.clone();
            let _may_have_ended = sender.send(Ok(current));
        }

        // This blocks until something is written. Reads are skipped, because the synthesis and the snapshots read
        // files.
        let _first_write = events.iter().find(|event| !is_read(event));
        last_seen = files.snapshot(&last_seen);
    }
    Ok(())
}

fn is_read(event: &notify::Result<Event>) -> bool {
    event.as_ref().is_ok_and(|event| event.kind.is_access())
}

/// Subscribes to each folder by itself. A recursive subscription would also go through `node_modules`.
fn subscribe<'f>(
    folders: impl IntoIterator<Item = &'f PathBuf>,
) -> notify::Result<(RecommendedWatcher, mpsc::Receiver<notify::Result<Event>>)> {
    let (sender, events) = mpsc::channel();
    let mut watcher = notify::recommended_watcher(sender)?;

    let mut remaining: Vec<PathOp> = folders.into_iter().map(PathOp::watch_non_recursive).collect();
    while let Err(error) = watcher.update_paths(remaining) {
        // A folder that has vanished, or that cannot be read, has no files to watch. Only the system's limit of watches
        // is an error, and one that no folder has caused.
        if error.origin.is_none() || matches!(error.source.kind, ErrorKind::MaxFilesWatch) {
            return Err(error.source);
        }
        remaining = error.remaining;
    }
    Ok((watcher, events))
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;
    use crate::app::settings::{Settings, write};

    #[test]
    fn a_folder_that_has_vanished_does_not_hide_those_after_it() {
        let app = tempfile::tempdir().unwrap();
        let (_watcher, events) = subscribe(&[app.path().join("gone"), app.path().to_owned()]).unwrap();

        write(&app.path().join("app.ts"), "new").unwrap();

        assert!(events.recv_timeout(Duration::from_mins(1)).unwrap().is_ok());
    }

    #[tokio::test]
    async fn a_file_that_the_synthesis_writes_again_is_no_change() {
        let app = tempfile::tempdir().unwrap();
        let save = |file: &str, content: &str| write(&app.path().join(file), content).unwrap();
        save("cdk.json", "{}");
        save("generated.ts", "same");
        let mut changes =
            FileChanges::watch(WatchedFiles::new(&Settings::read_folder(app.path()).unwrap(), &[]).unwrap());
        let patience = Duration::from_mins(1);

        save("generated.ts", "same");
        let idle_since = SystemTime::now();
        assert!(timeout(5 * SETTLE_TIME, changes.next(idle_since)).await.is_err());

        for (file, content) in [("generated.ts", "same"), ("new/folder/a.ts", "1"), ("new/folder/a.ts", "2")]
        {
            save(file, content);
            assert_eq!(timeout(patience, changes.next(idle_since)).await.unwrap().unwrap(), file);
        }
    }
}

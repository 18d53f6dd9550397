//! Tells `watch` when the files of its app have changed. Events of the system say when to look, and snapshots say what is new.

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, SystemTime};

use cdkd_client::{Error, Result};
use cdkd_core::Code;
use notify::{ErrorKind, Event, RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::app::settings::unusable;
use crate::deploy::watched_files::{FileState, Snapshot, WatchedFiles};

/// The files have to stay the same for so long, because an editor may save several.
const QUIET: Duration = Duration::from_millis(100);

pub struct FileChanges {
    app: PathBuf,
    snapshots: UnboundedReceiver<Result<Snapshot>>,
    /// The files with which the last deploy has begun.
    deployed: Snapshot,
    /// Whether that deploy was only for an edit that had been taken back.
    was_precaution: bool,
}

impl FileChanges {
    pub fn watch(files: WatchedFiles) -> Self {
        let app = files.app.clone();
        let deployed = files.snapshot(&Snapshot::default());

        let (sender, snapshots) = unbounded_channel();
        let first = deployed.clone();
        thread::spawn(move || {
            if let Err(error) = send_snapshots(&files, first, &sender) {
                let _may_have_ended = sender.send(Err(error));
            }
        });
        Self { app, snapshots, deployed, was_precaution: false }
    }

    pub fn count(&self) -> usize {
        self.deployed.files.len()
    }

    /// Waits until there is something to deploy, and returns a file that has changed. The last deploy has ended at `idle_since`.
    pub async fn next(&mut self, idle_since: SystemTime) -> Result<String> {
        loop {
            let mut received = Vec::new();
            self.snapshots.recv_many(&mut received, usize::MAX).await;
            let mut passing: Vec<Snapshot> = received.into_iter().collect::<Result<_>>()?;
            let latest = passing.pop().ok_or_else(|| {
                Error::with_code(Code::InternalError, "`watch` has stopped receiving file changes")
            })?;

            // The synthesis may have read an edit that has been taken back since. If that repeats, it makes the edit itself.
            let changed = changed_file(&self.deployed, &latest, idle_since);
            let taken_back = if self.was_precaution { None } else { edited_file(&self.deployed, &passing) };

            if let Some(file) = changed.or(taken_back) {
                let name = file.strip_prefix(&self.app).unwrap_or(file).display().to_string();
                self.was_precaution = changed.is_none();
                self.deployed = latest;
                return Ok(name);
            }
        }
    }
}

/// Returns a file that is new, different or gone. One with the same content counts only if it was saved after the deploy, because
/// the synthesis may write it each time.
fn changed_file<'s>(before: &'s Snapshot, after: &'s Snapshot, idle_since: SystemTime) -> Option<&'s Path> {
    let is_changed = |path: &&PathBuf| match (before.files.get(*path), after.files.get(*path)) {
        (Some(old), Some(new)) => {
            old.content() != new.content() || old != new && new.modified > Some(idle_since)
        }
        _ => true,
    };
    before.files.keys().chain(after.files.keys()).find(is_changed).map(PathBuf::as_path)
}

/// Returns a file that has had another content in one of the `passing` snapshots.
fn edited_file<'s>(before: &Snapshot, passing: &'s [Snapshot]) -> Option<&'s Path> {
    let is_edited = |(path, state): &(&PathBuf, &FileState)| {
        before.files.get(*path).is_some_and(|old| old.content() != state.content())
    };
    passing.iter().flat_map(|snapshot| &snapshot.files).find(is_edited).map(|(path, _)| path.as_path())
}

/// Sends a snapshot whenever the files have changed and come to rest.
fn send_snapshots(
    files: &WatchedFiles,
    mut sent: Snapshot,
    sender: &UnboundedSender<Result<Snapshot>>,
) -> Result<()> {
    let mut last = sent.clone();

    while !sender.is_closed() {
        // Folders come and go, so each round subscribes anew. The snapshot after that has what happened in between.
        let (_watcher, events) = subscribe(&last).map_err(|error| {
            unusable(&files.app, &error).hint("leave large folders out with `watch.exclude` in `cdk.json`")
        })?;
        thread::sleep(QUIET);

        let now = files.snapshot(&last);
        if now != last {
            last = now;
            continue;
        }
        if now != sent {
            sent = now.clone();
            let _may_have_ended = sender.send(Ok(now));
        }

        let _first_write =
            events.iter().find(|event| !event.as_ref().is_ok_and(|event| event.kind.is_access()));
        last = files.snapshot(&last);
    }
    Ok(())
}

/// Subscribes to each folder by itself. A recursive subscription would also go through `node_modules`.
fn subscribe(
    snapshot: &Snapshot,
) -> notify::Result<(RecommendedWatcher, mpsc::Receiver<notify::Result<Event>>)> {
    let (sender, events) = mpsc::channel();
    let mut watcher = notify::recommended_watcher(sender)?;

    let mut paths = watcher.paths_mut();
    for folder in &snapshot.folders {
        // A folder that has vanished, or that cannot be read, has no files to watch.
        if let Err(error) = paths.add(folder, RecursiveMode::NonRecursive)
            && matches!(error.kind, ErrorKind::MaxFilesWatch)
        {
            return Err(error);
        }
    }
    paths.commit()?;
    Ok((watcher, events))
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;
    use crate::app::settings::{Settings, write};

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
        assert!(timeout(5 * QUIET, changes.next(idle_since)).await.is_err());

        for (file, content) in [("generated.ts", "same"), ("new/folder/a.ts", "1"), ("new/folder/a.ts", "2")]
        {
            save(file, content);
            assert_eq!(timeout(patience, changes.next(idle_since)).await.unwrap().unwrap(), file);
        }
    }
}

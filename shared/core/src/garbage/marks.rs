//! The garbage collection's list of unused assets in a region. Each has a *mark* that says since when it is unused, or that it is being
//! deleted.
//!
//! The list is one S3 object, and every change is a conditional write. So a deploy that relies on an asset and the collection that
//! would delete it always see each other (requirement A17):
//!
//! - An asset is deleted only if it has been marked for a day. A deploy that needs the asset removes the mark.
//! - Before the asset is deleted, its mark gets a deadline for the delete. A deploy that finds such a mark publishes the asset again
//!   after that deadline.
//!
//! The collection calls [`Marks::update`] and then [`Marks::mark_as_deleting`], stores the list, and only then deletes the
//! assets. A deploy calls [`Marks::unmark_needed`]. These methods change only the list in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Reason;
use crate::error::Result;
use crate::format::{self, Format};
use crate::name::Region;
use crate::timestamp::Timestamp;

/// How long an unused asset is marked before it is deleted. A run publishes its assets before it takes a lock, so a
/// collection may miss a run that has just started. After this time, the run's lock or record shows what it uses.
const GRACE_PERIOD: Duration = Duration::from_hours(24);
/// How long a `Deleting` mark stays after its deadline. A run may see the asset just before it is deleted, and read the
/// marks afterwards. The mark then tells the run to publish the asset again. The run does both in one Lambda
/// invocation, so an hour is enough.
const DELETION_REMEMBERED_FOR: Duration = Duration::from_hours(1);

/// Returns the key of the marks of a region in the state bucket.
pub fn object_key(region: &Region) -> String {
    format!("cdkd-garbage/{region}.json")
}

/// The state of an unused asset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Mark {
    /// The asset has been unused since this time.
    Marked(Timestamp),
    /// The asset is being deleted. No delete request is sent after this time.
    Deleting(Timestamp),
}

/// The marks of a region by the names of the assets. The stored map has times in milliseconds:
///
/// ```text
/// {"4f6e….zip": {"marked": 1796070352000}, "9c7a….zip": {"deleting": 1796156752000}}
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marks {
    marks: BTreeMap<String, Mark>,
}

/// Assets that are being deleted, or were deleted a moment ago.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublishAgain {
    /// These assets have to be published, even if they seem to be there.
    pub assets: Vec<String>,
    /// The time before which they must not be published, because a delete request may still remove them.
    pub after: Timestamp,
}

impl Format for Marks {
    const VERSION: u64 = 1;
}

impl Marks {
    /// Reads the marks of a region. `body` is `None` if the object does not exist, and then there are no marks.
    ///
    /// Fails with `InvalidState` if the document cannot be parsed, because something in it may be about to be deleted.
    pub fn parse(body: Option<&[u8]>, region: &Region) -> Result<Self> {
        let Some(body) = body else { return Ok(Self::default()) };
        format::read(body).map_err(|why| {
            let key = object_key(region);
            why.into_error(
                &format!("the list of unused assets in `{key}`"),
                "delete this object from the state bucket, and run the command again; it lists the unused assets anew",
            )
            .detail("key", key)
        })
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        format::write(self)
    }

    /// Marks the `unused` assets. An asset that is in use again loses its mark, unless it is the mark of a recent
    /// deletion.
    ///
    /// Returns a reason for each unused asset, in the same order: `Marked` during the grace period, `Due` after it, and
    /// `Deleted` while a deletion is under way. `now` is the time before the collection has read any document.
    pub fn update(&mut self, unused: &[&str], now: Timestamp) -> Vec<Reason> {
        let earlier_marks = self.marks.clone();
        // Only the marks of recent deletions stay. The loop puts back the marks of the assets that are still unused.
        self.marks.retain(|_, mark| mark.is_recent_deletion(now));

        let mut reasons = Vec::new();
        for &name in unused {
            let mark = match earlier_marks.get(name).copied() {
                Some(Mark::Marked(since)) => Mark::Marked(since),
                Some(Mark::Deleting(deadline)) if deadline > now => Mark::Deleting(deadline),
                // An asset may still exist after the deadline of its deletion: the delete has failed, or a run has
                // published the asset again. That run may rely on it, so the grace period starts anew.
                Some(Mark::Deleting(_)) | None => Mark::Marked(now),
            };
            self.marks.insert(name.to_owned(), mark);
            reasons.push(mark.reason(now));
        }
        reasons
    }

    /// Marks these assets as being deleted. The caller must send no delete request after `deadline`.
    pub fn mark_as_deleting<'a>(&mut self, assets: impl IntoIterator<Item = &'a str>, deadline: Timestamp) {
        self.marks.extend(assets.into_iter().map(|name| (name.to_owned(), Mark::Deleting(deadline))));
    }

    /// Removes the marks from the assets that a run relies on. An asset that is being deleted, or was deleted recently,
    /// keeps its mark and is returned: the run has to publish it again.
    pub fn unmark_needed<'a>(
        &mut self,
        assets: impl IntoIterator<Item = &'a str>,
        now: Timestamp,
    ) -> PublishAgain {
        let mut again = PublishAgain::default();
        for name in assets {
            match self.marks.get(name) {
                Some(Mark::Marked(_)) => {
                    self.marks.remove(name);
                }
                Some(mark @ Mark::Deleting(deadline)) if mark.is_recent_deletion(now) => {
                    again.assets.push(name.to_owned());
                    again.after = again.after.max(*deadline);
                }
                // The asset has no mark, or its deletion ended so long ago that the run cannot have seen the old copy.
                Some(Mark::Deleting(_)) | None => {}
            }
        }
        again
    }
}

impl Mark {
    /// Returns what the mark means for its asset at the time `now`.
    fn reason(self, now: Timestamp) -> Reason {
        match self {
            Self::Marked(since) if now.since(since) >= GRACE_PERIOD => Reason::Due,
            Self::Marked(_) => Reason::Marked,
            Self::Deleting(_) => Reason::Deleted,
        }
    }

    /// Whether this is the mark of a current or recent deletion.
    fn is_recent_deletion(self, now: Timestamp) -> bool {
        matches!(self, Self::Deleting(deadline) if deadline + DELETION_REMEMBERED_FOR > now)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::error::Code;

    const MINUTE: i64 = 60 * 1000;
    const HOUR: i64 = 60 * MINUTE;
    const DAY: i64 = 24 * HOUR;

    #[test]
    fn a17_an_unused_asset_is_marked_and_goes_a_day_later() {
        let mut marks = Marks::default();
        assert_eq!(marks.update(&["a", "b"], Timestamp::from_millis(0)), [Reason::Marked, Reason::Marked]);
        assert_eq!(
            marks.update(&["a", "b"], Timestamp::from_millis(DAY - 1)),
            [Reason::Marked, Reason::Marked]
        );
        // Somebody uses `b` now. When this ends, the day begins again.
        assert_eq!(marks.update(&["a"], Timestamp::from_millis(DAY)), [Reason::Due]);
        assert_eq!(marks.update(&["a", "b"], Timestamp::from_millis(DAY)), [Reason::Due, Reason::Marked]);
        marks.mark_as_deleting(["a"], Timestamp::from_millis(DAY + MINUTE));
        assert_eq!(marks.update(&["a", "b"], Timestamp::from_millis(DAY)), [Reason::Deleted, Reason::Marked]);
        // The function died before it deleted the asset.
        assert_eq!(marks.update(&["a"], Timestamp::from_millis(DAY + MINUTE)), [Reason::Marked]);
    }

    #[test]
    fn a17_a_run_takes_marks_off_and_publishes_again_what_is_being_deleted() {
        let mut marks = Marks::default();
        marks.update(&["a", "b", "c"], Timestamp::from_millis(0));
        marks.mark_as_deleting(["b"], Timestamp::from_millis(MINUTE));
        let again = PublishAgain { assets: vec!["b".into()], after: Timestamp::from_millis(MINUTE) };
        for now in [0, MINUTE, HOUR] {
            assert_eq!(marks.unmark_needed(["a", "b", "d"], Timestamp::from_millis(now)), again, "{now}");
        }
        assert_eq!(
            marks.unmark_needed(["b"], Timestamp::from_millis(MINUTE + HOUR)),
            PublishAgain::default()
        );
        let region = "eu-west-1".parse().unwrap();
        let stored = marks.to_bytes();
        assert_eq!(
            String::from_utf8_lossy(&stored),
            r#"{"formatVersion":1,"marks":{"b":{"deleting":60000},"c":{"marked":0}}}"#
        );
        assert_eq!(Marks::parse(Some(&stored), &region).unwrap(), marks);
        assert_eq!(Marks::parse(None, &region).unwrap(), Marks::default());
        assert_eq!(Marks::parse(Some(b"{half"), &region).unwrap_err().code(), Code::InvalidState);
    }

    /// What happens to one asset. Deletions are sent twice, because the response to the first request may be lost.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    enum Event {
        /// The collector reads the documents.
        Read,
        /// It writes the marks.
        Mark,
        Delete,
        /// The run looks whether the asset is there.
        Look,
        /// It asks for the marks.
        Keep,
        Publish,
        /// Documents name the asset from now on.
        Record,
    }

    struct Case {
        /// When the run does its first step.
        start: i64,
        /// How long the run needs for each step.
        pace: i64,
        /// Whether the run looks for the asset before it asks for the marks.
        looks_first: bool,
        /// Whether the collector dies before it deletes anything.
        dies: bool,
        /// Whether runs ask for the marks at all.
        keeps: bool,
    }

    /// Lets a collector work every day, and a run once. Returns whether the asset is there when and after it is recorded.
    fn survives(case: &Case) -> bool {
        let mut events =
            BTreeSet::from([(case.start, if case.looks_first { Event::Look } else { Event::Keep })]);
        events
            .extend((0..5).flat_map(|day| [(day * DAY, Event::Read), (day * DAY + 5 * MINUTE, Event::Mark)]));
        let mut marks = Marks::default();
        let mut published = Some(-100 * DAY);
        let mut read = false;
        let mut read_at = 0;
        let mut is_recorded = false;
        let mut is_there = true;
        let mut again = PublishAgain::default();
        while let Some((now, event)) = events.pop_first() {
            let next = now + case.pace;
            match event {
                Event::Read => (read, read_at) = (is_recorded, now),
                Event::Mark => {
                    let is_unused =
                        !read && published.is_some_and(|published| read_at - published >= 30 * DAY);
                    let unused: &[&str] = if is_unused { &["a"] } else { &[] };
                    if marks.update(unused, Timestamp::from_millis(read_at)) == [Reason::Due] {
                        let until = now + 2 * MINUTE;
                        marks.mark_as_deleting(["a"], Timestamp::from_millis(until));
                        if !case.dies {
                            events.extend([(now + 1, Event::Delete), (until - 1, Event::Delete)]);
                        }
                    }
                }
                Event::Delete => published = None,
                Event::Look => {
                    is_there = published.is_some();
                    let is_last = !case.looks_first || !case.keeps;
                    let step = if is_there { Event::Record } else { Event::Publish };
                    events.insert((next, if is_last { step } else { Event::Keep }));
                }
                Event::Keep => {
                    again = if case.keeps {
                        marks.unmark_needed(["a"], Timestamp::from_millis(now))
                    } else {
                        again
                    };
                    events.insert(if !again.assets.is_empty() {
                        (next.max(again.after.as_millis()), Event::Publish)
                    } else if !case.looks_first {
                        (next, Event::Look)
                    } else if is_there {
                        (next, Event::Record)
                    } else {
                        (next, Event::Publish)
                    });
                }
                Event::Publish => {
                    published = Some(now);
                    events.insert((next, Event::Record));
                }
                Event::Record => {
                    is_recorded = true;
                    if published.is_none() {
                        return false;
                    }
                }
            }
        }
        published.is_some()
    }

    #[test]
    fn a17_no_order_of_marking_publishing_and_deleting_loses_an_asset() {
        let mut lost_without_marks = 0;
        for day in 0..4 {
            for start in (-45..15).map(|minutes| day * DAY + minutes * MINUTE + 7) {
                for pace in [1, MINUTE, 4 * MINUTE, 14 * MINUTE] {
                    for (looks_first, dies) in [(false, false), (false, true), (true, false), (true, true)] {
                        let mut case = Case { start, pace, looks_first, dies, keeps: true };
                        assert!(survives(&case), "start {start}, pace {pace}, {looks_first}, {dies}");
                        case.keeps = false;
                        lost_without_marks += usize::from(!survives(&case));
                    }
                }
            }
        }
        assert!(lost_without_marks > 0, "the test has to find a fault if runs do not ask for the marks");
    }
}

//! Runs futures concurrently with a limit, for example to read hundreds of S3 objects, eight at a time.
//!
//! The combinators of `futures` are compiled again for each type of future, which slows the build and enlarges the functions. Here all
//! tasks are boxed, so that one copy serves them.

use std::cell::{Cell, RefCell};

use futures::future::LocalBoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};

/// The limit that lets all tasks start at once.
pub const UNLIMITED: usize = usize::MAX;

/// Runs tasks, at most `limit` at a time, and returns their results in the order of the tasks. A task is taken from the iterator
/// only when it can start.
pub async fn concurrently<F: Future>(limit: usize, tasks: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    run_while(limit, &mut tasks.into_iter(), |_| true).await
}

/// Like [`concurrently`], but starts no more tasks once one has failed. Tasks that have started run to their end, so
/// no request is cancelled halfway. Returns the first error in the order of the tasks.
pub async fn try_concurrently<T, E>(
    limit: usize,
    tasks: impl IntoIterator<Item: Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    run_while(limit, &mut tasks.into_iter(), Result::is_ok).await.into_iter().collect()
}

/// Starts tasks until one has a result that `should_continue` rejects. Returns the results of all tasks that were started.
async fn run_while<F: Future>(
    limit: usize,
    tasks: &mut impl Iterator<Item = F>,
    should_continue: fn(&F::Output) -> bool,
) -> Vec<F::Output> {
    let results = &RefCell::new(Vec::new());
    let stopped = &Cell::new(false);

    let mut next_task = || {
        if stopped.get() {
            return None;
        }
        let task = tasks.next()?;

        // The slot is reserved now, so that the results keep the order of the tasks.
        let slot = results.borrow().len();
        results.borrow_mut().push(None);
        let store_result = move |result| {
            stopped.set(stopped.get() || !should_continue(&result));
            results.borrow_mut()[slot] = Some(result);
        };
        Some(task.map(store_result).boxed_local())
    };

    drive(limit, &mut next_task).await;
    // Each task that was started has ended and filled its slot, so no result is dropped here.
    results.take().into_iter().map_while(|result| result).collect()
}

/// Runs the boxed tasks. This is the part that is compiled only once.
fn drive<'a, 'task>(
    limit: usize,
    next: &'a mut dyn FnMut() -> Option<LocalBoxFuture<'task, ()>>,
) -> LocalBoxFuture<'a, ()> {
    Box::pin(stream::iter(std::iter::from_fn(next)).buffer_unordered(limit).collect())
}

#[cfg(test)]
mod tests {
    use futures::channel::oneshot;
    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn results_are_in_the_order_of_the_tasks_and_the_limit_holds() {
        let running = &Cell::new(0);
        let most = &Cell::new(0);
        let task = |number: usize| async move {
            running.set(running.get() + 1);
            most.set(most.get().max(running.get()));
            for _ in number..10 {
                yield_now().await;
            }
            running.set(running.get() - 1);
            number
        };
        assert_eq!(concurrently(3, (0..10).map(task)).await, (0..10).collect::<Vec<_>>());
        assert_eq!(most.get(), 3);
    }

    #[tokio::test]
    async fn a_slow_task_does_not_hold_up_those_behind_it() {
        let (last, awaited) = oneshot::channel();
        let tasks = [
            async { awaited.await.unwrap() }.boxed_local(),
            async {}.boxed_local(),
            async {}.boxed_local(),
            async { last.send(()).unwrap() }.boxed_local(),
        ];
        assert_eq!(concurrently(2, tasks).await.len(), 4);
    }

    #[tokio::test]
    async fn after_a_failure_no_task_starts_and_the_others_end() {
        let ended = &RefCell::new(Vec::new());
        let task = |number: usize| async move {
            if number != 2 {
                yield_now().await;
            }
            ended.borrow_mut().push(number);
            if number == 0 { Ok(()) } else { Err(number) }
        };
        assert_eq!(try_concurrently(3, (0..10).map(task)).await, Err(1));
        ended.borrow_mut().sort_unstable();
        assert_eq!(ended.take(), [0, 1, 2]);
    }
}

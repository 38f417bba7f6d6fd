//! Polls a future again at once if it wakes itself.
//!
//! Connections and publishers share a task and wake each other: an ack wakes a publisher, whose messages wake
//! the writer. Through the runtime, each such step would cost a system call and a poll of the whole run.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

/// Bounds the time for which sockets, timers and signals go unchecked.
const MAX_POLLS: u32 = 4;

const POLLING: u8 = 1;
const WOKEN: u8 = 2;

#[derive(Default)]
struct Wakes {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) == 0 {
            self.task.wake();
        }
    }
}

/// Awaits `future`. `tokio::task::yield_now` still yields, because it defers its wake-up to the runtime.
pub(crate) async fn repolling<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(Arc::clone(&wakes));
    poll_fn(|task| {
        wakes.task.register(task.waker());
        for _ in 0..MAX_POLLS {
            wakes.state.swap(POLLING, Ordering::AcqRel);
            let poll = future.as_mut().poll(&mut Context::from_waker(&waker));
            if poll.is_ready() || wakes.state.fetch_and(WOKEN, Ordering::AcqRel) & WOKEN == 0 {
                return poll;
            }
        }
        task.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often the runtime polls `future` until it completes.
    async fn task_polls(future: impl Future) -> u32 {
        let (mut future, mut polls) = (pin!(repolling(future)), 0);
        poll_fn(|context| {
            polls += 1;
            future.as_mut().poll(context).map(|_| polls)
        })
        .await
    }

    fn waking_itself(mut times: u32) -> impl Future {
        poll_fn(move |context| {
            if times == 0 {
                return Poll::Ready(());
            }
            times -= 1;
            context.waker().wake_by_ref();
            Poll::Pending
        })
    }

    #[tokio::test]
    async fn a_bounded_number_of_wakes_bypasses_the_runtime() {
        assert_eq!(task_polls(waking_itself(MAX_POLLS - 1)).await, 1);
        assert_eq!(task_polls(waking_itself(2 * MAX_POLLS)).await, 3);
    }

    #[tokio::test]
    async fn an_explicit_yield_reaches_the_runtime() {
        assert_eq!(task_polls(tokio::task::yield_now()).await, 2);
    }

    #[tokio::test]
    async fn no_wake_from_another_thread_is_lost() {
        let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
        std::thread::spawn(move || (0..1_000).try_for_each(|number| sender.blocking_send(number)));
        repolling(async {
            for number in 0..1_000 {
                assert_eq!(receiver.recv().await, Some(number));
            }
        })
        .await;
    }
}

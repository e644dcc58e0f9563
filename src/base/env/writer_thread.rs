//! The thread that writes the Raft log. It runs the queued jobs in order and in batches, so that they share one disk sync
//! (group commit).

use std::io;

use tokio::sync::{mpsc, oneshot};

use crate::AsyncTaskScope;

/// A thread that processes all queued jobs in order, in batches. In a simulation, an async task with simulated delays
/// replaces the thread.
#[derive(Debug)]
pub struct WriterThread<J> {
    jobs: mpsc::Sender<J>,
}

impl<J> Clone for WriterThread<J> {
    fn clone(&self) -> Self {
        Self { jobs: self.jobs.clone() }
    }
}

/// The error for a writer thread that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the log is closed")]
pub struct WriterClosed;

impl<J: Send + 'static> WriterThread<J> {
    /// Starts the thread. The thread ends when the last handle is dropped, and then completes the
    /// returned receiver.
    pub fn start(
        scope: &AsyncTaskScope,
        name: &'static str,
        capacity: usize,
        mut work: impl FnMut(Vec<J>) + Send + 'static,
    ) -> io::Result<(Self, oneshot::Receiver<()>)> {
        let (jobs, mut queue) = mpsc::channel(capacity);
        let (end, ended) = oneshot::channel();
        if let Some(pace) = scope.latency() {
            tokio::spawn(async move {
                while let Some(first) = queue.recv().await {
                    tokio::time::sleep(pace.next()).await;
                    work(queued(first, &mut queue));
                }
                drop(work);
                end.send(()).ok();
            });
            return Ok((Self { jobs }, ended));
        }
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            while let Some(first) = queue.blocking_recv() {
                work(queued(first, &mut queue));
            }
            drop(work);
            end.send(()).ok();
        })?;
        Ok((Self { jobs }, ended))
    }

    /// Queues a job; waits while the queue is full.
    pub async fn send(&self, job: J) -> Result<(), WriterClosed> {
        self.jobs.send(job).await.map_err(|_| WriterClosed)
    }
}

fn queued<J>(first: J, queue: &mut mpsc::Receiver<J>) -> Vec<J> {
    let mut group = vec![first];
    while let Ok(next) = queue.try_recv() {
        group.push(next);
    }
    group
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writer_batches_queued_jobs_and_ends_with_its_handles() {
        let (groups, seen) = std::sync::mpsc::channel();
        let (gate, wait) = std::sync::mpsc::channel::<()>();
        let (writer, ended) = WriterThread::start(
            &AsyncTaskScope::root("test"),
            "test",
            16,
            move |group: Vec<u32>| {
                wait.recv().unwrap();
                groups.send(group).unwrap();
            },
        )
        .unwrap();
        let executor = tokio::runtime::Builder::new_current_thread().build().unwrap();
        executor.block_on(async {
            writer.send(1).await.unwrap();
            gate.send(()).unwrap();
            assert_eq!(seen.recv().unwrap(), [1]);
            for job in 2..=4 {
                writer.send(job).await.unwrap();
            }
            for _ in 0..3 {
                gate.send(()).ok();
            }
            drop(writer);
            ended.await.unwrap();
        });
        let rest: Vec<u32> = seen.iter().flatten().collect();
        assert_eq!(rest, [2, 3, 4]);
    }
}

//! What became of each record of the `queues` workload.

use std::collections::BTreeMap;

use ottla_coordinator::share_partition::QueueStatistics;
use tokio::time::Instant;

/// The number of a record, which is also its value.
pub(crate) type JobId = usize;

#[derive(Debug, Default)]
struct Job {
    /// The wall-clock time before which no worker may get the record.
    due_ms: Option<i64>,
    is_produced: bool,
    /// Whether a worker has accepted the record, confirmed or not.
    is_accepted: bool,
    is_dead_letter: bool,
    /// Whether the brokers have counted the record as dropped.
    is_dropped: bool,
    /// When a broker confirmed that the record was accepted or rejected.
    confirmed_at: Option<Instant>,
    /// When the worker that got this confirmation had received the record.
    received_at: Option<Instant>,
}

/// The records of the queue. Each method that can fail returns a violation.
#[derive(Debug, Default)]
pub(crate) struct Jobs {
    jobs: BTreeMap<JobId, Job>,
    /// Whether faults have destroyed every copy of some records or of their delivery state.
    pub(crate) is_excused: bool,
}

impl Jobs {
    pub(crate) fn add(&mut self, due_ms: Option<i64>) -> JobId {
        let id = self.jobs.len();
        self.jobs.insert(id, Job { due_ms, ..Job::default() });
        id
    }

    fn job(&mut self, id: JobId) -> &mut Job {
        self.jobs.get_mut(&id).expect("only records that were sent are read")
    }

    pub(crate) fn on_produced(&mut self, id: JobId) {
        self.job(id).is_produced = true;
    }

    pub(crate) fn on_accepted(&mut self, id: JobId) {
        self.job(id).is_accepted = true;
    }

    pub(crate) fn on_dead_letter(&mut self, id: JobId) {
        self.job(id).is_dead_letter = true;
    }

    /// Checks that the brokers' figures account for every record of a drained queue, and agree with
    /// what the clients have seen. An acceptance may have come too late to count.
    pub(crate) fn check_balance(&mut self, reported: &QueueStatistics) -> Result<(), String> {
        let QueueStatistics { depth, exits, .. } = *reported;
        let count = |is: fn(&Job) -> bool| self.jobs.values().filter(|job| is(job)).count() as i64;
        let produced = count(|job| job.is_produced);
        let accepted = count(|job| job.is_accepted);
        let letters = count(|job| job.is_dead_letter);
        let is_balanced = produced == exits.total() + depth
            && accepted >= exits.accepted
            && letters == exits.dead_lettered.iter().sum::<i64>()
            && self.unfinished().len() as i64 <= exits.dropped.iter().sum::<i64>();
        if is_balanced && depth == 0 {
            for id in self.unfinished() {
                self.job(id).is_dropped = true;
            }
            return Ok(());
        }
        Err(format!(
            "of {produced} jobs, {accepted} were accepted and {letters} are dead letters, but the \
             brokers report a depth of {depth} and {exits:?}"
        ))
    }

    /// Checks a delivery whose fetch was not sent before `requested_after`.
    pub(crate) fn on_delivered(
        &mut self,
        id: JobId,
        requested_after: Instant,
        now_ms: i64,
    ) -> Result<(), String> {
        let Job { due_ms, confirmed_at, .. } = *self.job(id);
        if let Some(due_ms) = due_ms.filter(|due_ms| now_ms < *due_ms) {
            return Err(format!("job {id} was delivered {} ms before its time", due_ms - now_ms));
        }
        if confirmed_at.is_some_and(|at| at < requested_after) && !self.is_excused {
            return Err(format!("job {id} returned after a confirmed acknowledgement"));
        }
        Ok(())
    }

    /// A second confirmation shows a return however closely it follows the first, unless it is for
    /// an earlier delivery. As in Kafka, a worker whose lock has expired gets no error once the
    /// start offset has passed its record.
    pub(crate) fn on_confirmed(&mut self, id: JobId, received_at: Instant) -> Result<(), String> {
        let job = self.job(id);
        if job.received_at.is_some_and(|confirmed| received_at < confirmed) {
            return Ok(());
        }
        job.received_at = Some(received_at);
        match job.confirmed_at.replace(Instant::now()) {
            Some(_) if !self.is_excused => Err(format!("job {id} was confirmed twice")),
            _ => Ok(()),
        }
    }

    /// The number of records whose write was acknowledged.
    pub(crate) fn produced(&self) -> usize {
        self.jobs.values().filter(|job| job.is_produced).count()
    }

    /// The acknowledged records that are not accepted, dead-lettered or dropped.
    pub(crate) fn unfinished(&self) -> Vec<JobId> {
        let open = self.jobs.iter().filter(|(_, job)| {
            job.is_produced && !job.is_accepted && !job.is_dead_letter && !job.is_dropped
        });
        open.filter(|_| !self.is_excused).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_an_earlier_delivery_may_be_confirmed_second() {
        let (mut jobs, start) = (Jobs::default(), Instant::now());
        let id = jobs.add(None);
        let mut confirm = |seconds| jobs.on_confirmed(id, start + Duration::from_secs(seconds));
        assert_eq!([2, 1, 2, 3].map(|it| confirm(it).is_ok()), [true, true, false, false]);
    }
}

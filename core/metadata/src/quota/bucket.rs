//! A token bucket that connections share, and the pause of each.
//!
//! The bucket can go into debt, so that a request larger than the bucket is not free. While it is
//! in debt, each of the `n` paused connections pays for its own requests at one `n`th of the rate.
//! So they get equal shares whatever the size of their requests, and none has to win a race for
//! the moment at which the debt ends.

use std::collections::BTreeMap;

use ottla_wire::base::Bug;

/// The longest pause. What a request costs beyond it is forgiven.
const MAX_PAUSE_MS: f64 = 300_000.0;
/// The longest time until a consumer fetches again, well within the request timeouts of clients.
const MAX_RETRY_MS: u32 = 10_000;
/// Consumers that return when a debt ends do so in the order of their turns, this much closer.
const RETRY_COMPRESSION: u32 = 50;

/// How fast a bucket fills, and how much it holds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rate {
    /// The units per second; above 0.
    pub per_second: f64,
    /// The seconds' worth that an idle client may use at once.
    pub burst_seconds: f64,
    /// The most debt in seconds' worth, apart from what the paused connections owe; above 0.
    pub max_debt_seconds: f64,
}

impl Rate {
    fn time_ms(self, units: f64) -> f64 {
        units * 1_000.0 / self.per_second
    }
}

/// One connection's part in a [`Bucket`].
#[derive(Debug, Default)]
pub struct Member {
    /// When its pause ends. The fraction adds up the requests that cost less than a millisecond.
    until_ms: f64,
    /// Its entry among the bucket's pauses, which may have expired.
    key: Option<PauseKey>,
    /// Whether it has ever been paused.
    has_waited: bool,
    /// The amount to which its latest request was limited, if any.
    portion: f64,
}

impl Member {
    fn pause_ms(&self, now_ms: u64) -> u32 {
        (self.until_ms - now_ms as f64) as u32
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PauseKey {
    end_ms: u64,
    serial: u64,
}

/// The usage of the connections that share one quota.
#[derive(Debug, Default)]
pub struct Bucket {
    /// The units that are missing from a full bucket.
    used: f64,
    at_ms: u64,
    /// The rate at the last use.
    rate: Rate,
    /// The units that each paused connection is paying for; at most one entry per connection.
    pauses: BTreeMap<PauseKey, f64>,
    /// Their sum.
    owed: f64,
    next_serial: u64,
    /// The units of the last request in debt if it could not be cut to its portion, and else 0.
    uncut_amount: f64,
}

impl Bucket {
    /// Takes `amount` units for `member`, or gives them back if it is negative. Returns the
    /// milliseconds for which the member must pause from now on.
    pub fn on_use(&mut self, now_ms: u64, rate: Rate, member: &mut Member, amount: f64) -> u32 {
        self.advance(now_ms, rate);
        self.used = (self.used + amount).max(0.0);
        let debt_ms = self.debt_ms();
        if Bug::QuotaGoesToFastest.is_planted() {
            self.pause(member, self.at_ms as f64 + debt_ms, amount.max(0.0));
        } else if debt_ms > 0.0 && amount > 0.0 {
            self.uncut_amount = if amount > member.portion { amount } else { 0.0 };
            let sharers = (self.others(member) + 1) as f64;
            let share_ms = rate.time_ms(amount).min(debt_ms) * sharers;
            // Equal shares would only keep a debt constant, so one that no pause pays for makes
            // them smaller.
            let own_ms = f64::from(member.pause_ms(self.at_ms)) + share_ms;
            let unpaid_ms = debt_ms - own_ms.max(rate.time_ms(self.owed));
            let excess = unpaid_ms / (rate.max_debt_seconds * 1_000.0);
            let start_ms = member.until_ms.max(self.at_ms as f64);
            self.pause(member, start_ms + share_ms * (1.0 + excess.clamp(0.0, 1.0)), amount);
        } else if debt_ms == 0.0 && amount != 0.0 {
            self.on_leave(member);
        }
        member.pause_ms(self.at_ms)
    }

    /// Decides on a request that can be refused, before its amount is known. A member that has
    /// waited out its pause is admitted even while the bucket is in debt. Any other is paused
    /// first, so that a new connection gains nothing.
    pub fn on_ask(&mut self, now_ms: u64, rate: Rate, member: &mut Member) -> bool {
        self.advance(now_ms, rate);
        let debt_ms = self.debt_ms();
        if debt_ms < 1.0 {
            if member.pause_ms(self.at_ms) > 0 {
                // Those before it have not used their turns.
                self.on_leave(member);
            }
            return true;
        }
        if !member.has_waited {
            // If requests are large, newcomers queue up behind one of every paused connection.
            let queue_ms = rate.time_ms(self.uncut_amount) * self.others(member) as f64;
            let pause_ms = debt_ms.min(rate.max_debt_seconds * 1_000.0).max(queue_ms);
            self.pause(member, self.at_ms as f64 + pause_ms, 0.0);
        }
        member.pause_ms(self.at_ms) == 0 && !Bug::QuotaGoesToFastest.is_planted()
    }

    /// When a member with this pause should [ask](Self::on_ask) again. A long pause is not waited
    /// out at once, because the others may not need their turns, and the rate may be raised.
    #[must_use]
    pub fn retry_ms(&self, pause_ms: u32) -> u32 {
        if pause_ms <= MAX_RETRY_MS {
            return pause_ms;
        }
        (self.debt_ms() as u32).saturating_add(pause_ms / RETRY_COMPRESSION).min(MAX_RETRY_MS)
    }

    /// Ends the member's pause. The others pay what it owes, up to the limit of the debt.
    pub fn on_leave(&mut self, member: &mut Member) {
        member.until_ms = 0.0;
        if let Some(amount) = member.key.take().and_then(|key| self.pauses.remove(&key)) {
            self.owed -= amount;
            self.limit_debt();
        }
    }

    /// Returns the limit for the member's next request: its part of the burst, which keeps its
    /// pause short however many connections there are.
    pub fn on_portion(&self, rate: Rate, member: &mut Member) -> f64 {
        member.portion = rate.per_second * rate.burst_seconds / (self.others(member) + 1) as f64;
        member.portion
    }

    /// Whether the bucket is as good as a new one.
    #[must_use]
    pub fn is_full(&self, now_ms: u64) -> bool {
        self.used <= self.refill_until(now_ms)
    }

    fn refill_until(&self, now_ms: u64) -> f64 {
        // Threads read the clock before they lock the bucket, so time may step back.
        now_ms.saturating_sub(self.at_ms) as f64 * self.rate.per_second / 1_000.0
    }

    fn advance(&mut self, now_ms: u64, rate: Rate) {
        self.rate = rate;
        self.used = (self.used - self.refill_until(now_ms)).max(0.0);
        self.at_ms = self.at_ms.max(now_ms);
        while let Some(ended) = self.pauses.first_entry().filter(|it| it.key().end_ms <= now_ms) {
            self.owed -= ended.remove();
        }
        self.limit_debt();
    }

    fn limit_debt(&mut self) {
        if self.pauses.is_empty() {
            // Drop the rounding errors.
            self.owed = 0.0;
        }
        let Rate { per_second, burst_seconds, max_debt_seconds } = self.rate;
        self.used = self.used.min(per_second * (burst_seconds + max_debt_seconds) + self.owed);
    }

    fn debt_ms(&self) -> f64 {
        (self.rate.time_ms(self.used) - self.rate.burst_seconds * 1_000.0).max(0.0)
    }

    /// The number of paused connections apart from `member`.
    fn others(&self, member: &Member) -> usize {
        self.pauses.len() - usize::from(member.key.is_some_and(|it| self.pauses.contains_key(&it)))
    }

    /// Lets the member's pause last until `until_ms`, and pay for `amount` more.
    fn pause(&mut self, member: &mut Member, until_ms: f64, amount: f64) {
        let mut earlier = member.key.and_then(|key| self.pauses.remove(&key)).unwrap_or(0.0);
        if member.pause_ms(self.at_ms) == 0 {
            // Only a fraction of a millisecond is left, so the earlier requests are paid for.
            self.owed -= std::mem::take(&mut earlier);
        }
        member.until_ms = until_ms.min(self.at_ms as f64 + MAX_PAUSE_MS);
        member.has_waited |= member.pause_ms(self.at_ms) > 0;
        let key = PauseKey { end_ms: member.until_ms.ceil() as u64, serial: self.next_serial };
        member.key = Some(key);
        self.pauses.insert(key, earlier + amount);
        self.next_serial += 1;
        self.owed += amount;
    }
}

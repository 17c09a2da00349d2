//! Linux's precise timers, CPU affinity and control over the page cache.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};
use std::task::{Context, Poll, ready};

use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use rustix::thread::{CpuSet, gettid, sched_getaffinity, sched_setaffinity};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub use crate::bare::bare;
use crate::clock::{SECOND, now};

/// A timer with a precision of a few microseconds. The runtime's own timer has millisecond
/// resolution.
#[derive(Debug)]
pub(crate) struct Pacer {
    timer: AsyncFd<OwnedFd>,
    armed: u64,
}

impl Pacer {
    /// Creates a timer on the current arbiter.
    pub(crate) fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        #[expect(deprecated, reason = "sound for an owned file descriptor that is never replaced")]
        let timer = AsyncFd::with_interest(timer, Interest::READABLE)?;
        Ok(Self { timer, armed: 0 })
    }

    /// Returns `Ready` once the clock reaches `at`.
    pub(crate) fn poll_until(&mut self, cx: &mut Context<'_>, at: u64) -> Poll<io::Result<()>> {
        if now() >= at {
            return Poll::Ready(Ok(()));
        }
        if self.armed != at {
            let first = Timespec {
                tv_sec: i64::try_from(at / SECOND).unwrap_or(i64::MAX),
                tv_nsec: i64::try_from(at % SECOND).unwrap_or(0),
            };
            let once = Timespec { tv_sec: 0, tv_nsec: 0 };
            let spec = Itimerspec { it_interval: once, it_value: first };
            timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::ABSTIME, &spec)?;
            self.armed = at;
        }
        loop {
            // the timer may be readable because an earlier deadline expired, so check the clock
            // again
            ready!(self.timer.poll_read_ready(cx))?.clear_ready();
            if now() >= at {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

/// The cores that this process may use.
pub(crate) fn allowed_cores() -> Vec<usize> {
    let allowed = sched_getaffinity(None).unwrap_or_default();
    (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).collect()
}

/// Pins this thread to `core` and requests real-time priority. Returns whether that was granted.
pub(crate) fn claim_core(core: usize) -> bool {
    let mut only = CpuSet::new();
    only.set(core);
    // if pinning fails, the thread still detects stalls of the whole machine
    _ = sched_setaffinity(None, &only);
    let thread = gettid().as_raw_nonzero().to_string();
    let mut tool = Command::new("chrt");
    tool.args(["--fifo", "--pid", "50", &thread]).stdout(Stdio::null()).stderr(Stdio::null());
    tool.status().is_ok_and(|status| status.success())
}

/// Drops the file's clean pages from the page cache.
pub(crate) fn evict(file: &File) -> io::Result<()> {
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

/// Whether the byte at `position` is in the page cache; `None` if the system cannot tell.
pub(crate) fn is_cached(file: &File, position: u64) -> io::Result<Option<bool>> {
    // disable readahead, or probing one page would load its neighbours
    fadvise(file, 0, None, Advice::Random)?;
    match preadv2(file, &mut [IoSliceMut::new(&mut [0])], position, ReadWriteFlags::NOWAIT) {
        Ok(_) => Ok(Some(true)),
        Err(Errno::AGAIN) => Ok(Some(false)),
        Err(Errno::OPNOTSUPP) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Sends up to `count` bytes of a file as a broker would, and advances `offset`.
pub(crate) fn send_file(
    socket: &TcpStream,
    file: &File,
    offset: &mut u64,
    count: usize,
) -> io::Result<usize> {
    Ok(rustix::fs::sendfile(socket, file, Some(offset), count)?)
}

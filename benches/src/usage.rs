//! Resource usage of the broker, this client and the machine, read from `/proc`.

use std::fs;
use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::clock::{now, seconds};
use crate::histogram::as_f64;
use crate::report::rounded;

/// CPU time in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Cpu {
    /// The time in user mode.
    pub(crate) user: f64,
    /// The time in kernel mode.
    pub(crate) system: f64,
}

impl Cpu {
    /// Returns the CPU time of process `id` since its start, including threads that have exited.
    pub(crate) fn of(id: u32) -> Option<Self> {
        Self::parse(&fs::read_to_string(format!("/proc/{id}/stat")).ok()?, tick())
    }

    fn parse(stat: &str, tick: f64) -> Option<Self> {
        // the program name is in parentheses and may contain any character
        let mut fields = stat.get(stat.rfind(')')? + 2..)?.split(' ').skip(11);
        let mut next = || fields.next()?.parse::<f64>().ok().map(|ticks| ticks / tick);
        Some(Self { user: next()?, system: next()? })
    }

    /// Returns user plus system time.
    pub(crate) fn total(self) -> f64 {
        self.user + self.system
    }

    pub(crate) fn since(self, earlier: Self) -> Self {
        Self { user: self.user - earlier.user, system: self.system - earlier.system }
    }
}

/// Returns the kernel's clock ticks per second.
fn tick() -> f64 {
    as_f64(rustix::param::clock_ticks_per_second())
}

/// The memory of a process, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Memory {
    /// The resident set size.
    pub(crate) resident: u64,
    anonymous: u64,
    file: u64,
    peak: u64,
    threads: u64,
}

impl Memory {
    /// Returns the current memory usage of process `id`.
    pub(crate) fn of(id: u32) -> Option<Self> {
        Some(Self::parse(&fs::read_to_string(format!("/proc/{id}/status")).ok()?))
    }

    fn parse(status: &str) -> Self {
        let field = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name));
            line.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or(0_u64)
        };
        Self {
            resident: field("VmRSS:") * 1024,
            anonymous: field("RssAnon:") * 1024,
            file: (field("RssFile:") + field("RssShmem:")) * 1024,
            peak: field("VmHWM:") * 1024,
            threads: field("Threads:"),
        }
    }

    /// Returns the memory figures, in megabytes, and the thread count as JSON.
    pub(crate) fn to_json(self) -> Value {
        let mb = |bytes: u64| rounded(as_f64(bytes) / 1e6);
        json!({
            "rss_mb": mb(self.resident),
            "rss_anon_mb": mb(self.anonymous),
            "rss_file_mb": mb(self.file),
            "rss_peak_mb": mb(self.peak),
            "threads": self.threads,
        })
    }
}

/// Returns the growth of resident memory in bytes, or `None` if a sample is missing.
pub(crate) fn growth(before: Option<Memory>, after: Option<Memory>) -> Option<f64> {
    Some(as_f64(after?.resident) - as_f64(before?.resident))
}

/// Returns the growth of anonymous memory in bytes, or `None` if a sample is missing.
pub(crate) fn anonymous_growth(before: Option<Memory>, after: Option<Memory>) -> Option<f64> {
    Some(as_f64(after?.anonymous) - as_f64(before?.anonymous))
}

/// Returns the machine's busy time and steal time, in seconds.
pub(crate) fn machine() -> (f64, f64) {
    parse_machine(&fs::read_to_string("/proc/stat").unwrap_or_default(), tick())
}

fn parse_machine(stat: &str, tick: f64) -> (f64, f64) {
    let line = stat.lines().next().unwrap_or_default();
    let ticks = line.split_whitespace().skip(1).map(|field| field.parse::<f64>().unwrap_or(0.0));
    let mut busy = 0.0;
    let mut stolen = 0.0;
    // user, nice, system, idle, iowait, irq, softirq, steal
    for (index, count) in ticks.enumerate() {
        match index {
            0 | 1 | 2 | 5 | 6 => busy += count / tick,
            7 => stolen = count / tick,
            _ => {}
        }
    }
    (busy, stolen)
}

/// Returns the megabytes of pages that are dirty or under write-back.
fn dirty_mb() -> f64 {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let lines = text.lines().filter(|l| l.starts_with("Dirty:") || l.starts_with("Writeback:"));
    lines.filter_map(|l| l.split_whitespace().nth(1)?.parse::<f64>().ok()).sum::<f64>() / 1e3
}

/// The CPU usage of other processes and the steal time, in percent of a core, above which a result
/// is marked as disturbed.
const DISTURBING: [(&str, f64); 2] = [("other_cpu_pct", 25.0), ("steal_pct", 5.0)];

/// Returns how much other processes or the VM host disturbed a measurement, as the highest ratio of
/// their CPU usage to its limit in `DISTURBING`. A result with a ratio above 1 is marked as
/// disturbed.
pub(crate) fn disturbance(result: &Value) -> f64 {
    let share = |(name, most): &(&str, f64)| result.get(*name)?.as_f64().map(|part| part / most);
    DISTURBING.iter().filter_map(share).fold(0.0, f64::max)
}

/// Waits up to `longest` seconds until the machine is nearly idle and has few dirty pages.
pub(crate) async fn quiet(longest: f64) {
    let begun = now();
    while seconds(now() - begun) < longest {
        let (busy, at) = (machine().0, now());
        tokio::time::sleep(Duration::from_millis(300)).await;
        let share = (machine().0 - busy) / seconds(now() - at).max(1e-9);
        if share < 0.2 && dirty_mb() < 300.0 {
            return;
        }
    }
}

/// Returns the one-minute load average.
pub(crate) fn load() -> f64 {
    let text = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split(' ').next().and_then(|first| first.parse().ok()).unwrap_or(0.0)
}

/// A snapshot of the CPU time of the broker, the client and the machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Meter {
    pid: Option<u32>,
    broker: Option<Cpu>,
    client: Cpu,
    machine: (f64, f64),
    at: u64,
}

/// The work that the broker did during the measurement.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Work {
    /// The number of messages.
    pub(crate) messages: f64,
    /// Megabytes on the wire.
    pub(crate) megabytes: f64,
    /// The number of requests.
    pub(crate) requests: f64,
}

impl Meter {
    /// Starts measuring, and resets the broker's peak RSS.
    pub(crate) fn start(pid: Option<u32>) -> Self {
        if let Some(pid) = pid {
            // writing 5 resets the peak RSS, which only the process's owner may do; if it fails,
            // the peak covers the broker's whole lifetime
            _ = fs::write(format!("/proc/{pid}/clear_refs"), "5");
        }
        Self {
            pid,
            broker: pid.and_then(Cpu::of),
            client: Cpu::of(std::process::id()).unwrap_or_default(),
            machine: machine(),
            at: now(),
        }
    }

    /// Ends the measurement.
    pub(crate) fn stop(self) -> Usage {
        let end = Self::start(None);
        let pid_now = self.pid.and_then(Cpu::of);
        Usage {
            seconds: seconds(end.at - self.at),
            broker: self.broker.zip(pid_now).map(|(before, after)| after.since(before)),
            memory: self.pid.and_then(Memory::of),
            client: end.client.since(self.client),
            machine: end.machine.0 - self.machine.0,
            stolen: end.machine.1 - self.machine.1,
        }
    }
}

/// The resource usage over an interval.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    /// The length of the interval.
    pub(crate) seconds: f64,
    /// The broker's CPU time.
    pub(crate) broker: Option<Cpu>,
    memory: Option<Memory>,
    client: Cpu,
    machine: f64,
    stolen: f64,
}

impl Usage {
    /// Percent of a core that the broker used.
    pub(crate) fn broker_percent(&self) -> Option<f64> {
        self.broker.map(|cpu| cpu.total() / self.seconds.max(1e-9) * 100.0)
    }

    /// Adds the usage figures to a result. Other systems than Linux provide none.
    pub(crate) fn write(&self, out: &mut Map<String, Value>, work: Work) {
        let percent = |s: f64| json!(rounded(s / self.seconds.max(1e-9) * 100.0));
        if !crate::os::IS_LINUX {
            return;
        }
        out.insert("client_cpu_pct".into(), percent(self.client.total()));
        // CPU time used by neither the broker nor this client belongs to other processes or the
        // kernel
        let known = self.broker.unwrap_or_default().total() + self.client.total();
        out.insert("other_cpu_pct".into(), percent(self.machine - known));
        if self.stolen > 0.0 {
            out.insert("steal_pct".into(), percent(self.stolen));
        }
        let (Some(cpu), Some(memory)) = (self.broker, self.memory) else { return };
        let mut broker = memory.to_json();
        let microseconds = cpu.total() * 1e6;
        for (name, value) in [
            ("user_s", cpu.user),
            ("sys_s", cpu.system),
            ("cpu_pct", cpu.total() / self.seconds.max(1e-9) * 100.0),
            ("cpu_us_per_msg", microseconds / work.messages.max(1.0)),
            ("cpu_us_per_mb", microseconds / work.megabytes.max(1e-9)),
            ("cpu_us_per_req", microseconds / work.requests.max(1.0)),
        ] {
            broker[name] = json!(rounded(value));
        }
        out.insert("broker".into(), broker);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_with_an_odd_name_is_read() {
        let stat = "42 (a) b) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0";
        let cpu = Cpu::parse(stat, 100.0).unwrap();
        assert_eq!(cpu, Cpu { user: 1.5, system: 0.5 });
        assert_eq!(Cpu::parse("42 (cut", 100.0), None);
    }

    #[test]
    fn memory_is_in_bytes() {
        let memory = Memory::parse("VmHWM:\t 200 kB\nVmRSS:\t 100 kB\nThreads:\t6\n");
        assert_eq!(memory.resident, 102_400);
        assert_eq!(memory.to_json()["threads"], 6);
    }

    #[test]
    fn idle_time_of_the_machine_is_not_busy() {
        let (busy, stolen) = parse_machine("cpu  100 0 100 9999 50 0 0 30 0 0\n", 100.0);
        assert!((busy - 2.0).abs() < 1e-9);
        assert!((stolen - 0.3).abs() < 1e-9);
    }

    #[test]
    fn other_processes_and_cpu_steal_count_as_noise() {
        let of = |others: f64, host: f64| {
            disturbance(&json!({"other_cpu_pct": others, "steal_pct": host}))
        };
        assert!(of(25.0, 5.0) <= 1.0);
        assert!(of(26.0, 0.0) > 1.0 && of(0.0, 6.0) > 1.0);
        assert!(of(10.0, 4.0) > of(15.0, 1.0), "steal time has more weight");
        assert!(disturbance(&json!({})) <= 0.0);
    }

    #[test]
    #[cfg(all(target_os = "linux", not(ottla_posix)))]
    fn this_process_has_used_something() {
        let used = Meter::start(Some(std::process::id())).stop();
        let mut out = Map::new();
        used.write(&mut out, Work { messages: 1.0, megabytes: 1.0, requests: 1.0 });
        assert!(out["broker"]["rss_mb"].as_f64().unwrap() > 0.0);
        assert!(out.contains_key("client_cpu_pct"));
    }
}

//! Compares epoll and `io_uring` for a broker's I/O loop: receive requests, append each to a file,
//! respond. There is no Kafka protocol and there are no actors, so the CPU time of the serving
//! thread shows the kernel's cost alone.
//!
//! ```text
//! cargo run --release -p ottla-benches -F measurements --example rings -- DIR
//! ```
//!
//! There are three modes: `epoll` makes four system calls per iteration; `ring` does socket I/O
//! through the ring and appends with `pwritev`; `ring-all` also appends through the ring. DIR
//! should be on the file system under test.
//!
//! The broker uses epoll because of these results on two cores with ext4, in µs per request:
//!
//! | load | epoll | ring | ring-all |
//! |---|---|---|---|
//! | 1 connection, 1 in flight, 170 B | 13.2 | 20.2 | 20.9 |
//! | 64 connections, 1 in flight, 170 B | 5.9 | 5.5 | 6.0 |
//! | 64 connections, 10 in flight, 170 B | 1.25 | 1.18 | 1.33 |
//! | 4 connections, 5 in flight, 16 KiB | 4.9 | 4.3 | 5.8 |
//!
//! A buffered append to ext4 is handed to an `io_uring` worker thread, which costs more than the
//! system call it saves.

use std::error::Error;
use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use io_uring::{IoUring, opcode, squeue, types};
use rustix::event::epoll;

type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// The size of a response in bytes.
const RESPONSE_SIZE: usize = 60;
/// The size of the receive buffer in bytes.
const BUFFER: usize = 64 * 1024;
/// Writes wrap around at this file size, so that the file stays in the page cache.
const FILE: u64 = 64 << 20;
/// The duration of one measurement.
const TIME: Duration = Duration::from_secs(2);
/// Measurements per mode. The modes alternate, and the minimum is reported.
const ROUNDS: usize = 5;

#[derive(Clone, Copy)]
struct Load {
    name: &'static str,
    connections: usize,
    in_flight: usize,
    size: usize,
}

const LOADS: [Load; 4] = [
    Load { name: "1 connection, 1 in flight, 170 B", connections: 1, in_flight: 1, size: 170 },
    Load { name: "64 connections, 1 in flight, 170 B", connections: 64, in_flight: 1, size: 170 },
    Load { name: "64 connections, 10 in flight, 170 B", connections: 64, in_flight: 10, size: 170 },
    Load { name: "4 connections, 5 in flight, 16 KiB", connections: 4, in_flight: 5, size: 16_384 },
];

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Epoll,
    Ring,
    RingAll,
}

const MODES: [(&str, Mode); 3] =
    [("epoll", Mode::Epoll), ("ring", Mode::Ring), ("ring-all", Mode::RingAll)];

fn main() -> Outcome {
    let dir = std::env::args().nth(1).ok_or("usage: rings DIR")?;
    let dir = Path::new(&dir);
    println!("| load | epoll | ring | ring-all |\n|---|---|---|---|");
    for load in LOADS {
        let mut min = [f64::MAX; MODES.len()];
        for _ in 0..ROUNDS {
            for (min, (_, mode)) in min.iter_mut().zip(MODES) {
                *min = min.min(measure(dir, load, mode)?);
            }
        }
        let cells: Vec<String> = min.iter().map(|cost| format!("{cost:.2}")).collect();
        println!("| {}, µs a request | {} |", load.name, cells.join(" | "));
    }
    Ok(())
}

/// Returns the serving thread's CPU time per request, in µs.
fn measure(dir: &Path, load: Load, mode: Mode) -> Outcome<f64> {
    let path = dir.join("rings.log");
    let file = OpenOptions::new().write(true).create(true).truncate(true).open(&path)?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let over = Arc::new(AtomicBool::new(false));
    let client = thread::spawn({
        let over = Arc::clone(&over);
        move || drive(address, load, &over)
    });
    let mut peers = Vec::new();
    for _ in 0..load.connections {
        let (peer, _) = listener.accept()?;
        peer.set_nodelay(true)?;
        peers.push(Peer { socket: peer, buffer: vec![0; BUFFER], filled: 0, unsent: Vec::new() });
    }
    let server = Server { peers, file, at: 0, size: load.size, served: 0 };
    let before = thread_cpu();
    let served = match mode {
        Mode::Epoll => server.by_epoll()?,
        Mode::Ring => server.by_ring(false)?,
        Mode::RingAll => server.by_ring(true)?,
    };
    let cpu = thread_cpu() - before;
    over.store(true, Ordering::Relaxed);
    client.join().map_err(|_| "the client panicked")??;
    fs::remove_file(&path)?;
    Ok(cpu.as_secs_f64() * 1e6 / served as f64)
}

fn thread_cpu() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(now.tv_sec.unsigned_abs(), now.tv_nsec as u32)
}

/// Runs the client: one thread keeps requests in flight on all connections until the time is up.
fn drive(address: std::net::SocketAddr, load: Load, over: &AtomicBool) -> Outcome {
    let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    let mut sockets = Vec::new();
    let request = vec![7; load.size];
    for at in 0..load.connections {
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        epoll::add(&poll, &socket, epoll::EventData::new_u64(at as u64), epoll::EventFlags::IN)?;
        sockets.push((socket, 0usize));
    }
    for (socket, _) in &mut sockets {
        for _ in 0..load.in_flight {
            socket.write_all(&request)?;
        }
    }
    let begun = Instant::now();
    let mut events = Vec::with_capacity(64);
    let mut buffer = vec![0; BUFFER];
    let many: Vec<u8> = request.repeat(load.in_flight);
    while begun.elapsed() < TIME && !over.load(Ordering::Relaxed) {
        events.clear();
        let timeout = rustix::event::Timespec { tv_sec: 0, tv_nsec: 200_000_000 };
        let spare = rustix::buffer::spare_capacity(&mut events);
        epoll::wait(&poll, spare, Some(&timeout))?;
        for event in &events {
            let at = event.data.u64() as usize;
            let Some((socket, half)) = sockets.get_mut(at) else { continue };
            *half += socket.read(&mut buffer)?;
            let responses = *half / RESPONSE_SIZE;
            *half %= RESPONSE_SIZE;
            socket.write_all(many.get(..responses * load.size).unwrap_or(&many))?;
        }
    }
    Ok(())
}

struct Peer {
    socket: TcpStream,
    buffer: Vec<u8>,
    filled: usize,
    /// The responses being sent through the ring.
    unsent: Vec<u8>,
}

struct Server {
    peers: Vec<Peer>,
    file: File,
    at: u64,
    size: usize,
    served: u64,
}

impl Server {
    /// Returns the file position for the next request.
    fn next_position(&mut self) -> u64 {
        let at = self.at;
        self.at = (self.at + self.size as u64) % FILE;
        at
    }

    fn by_epoll(mut self) -> Outcome<u64> {
        let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        for (at, peer) in self.peers.iter().enumerate() {
            peer.socket.set_nonblocking(true)?;
            let data = epoll::EventData::new_u64(at as u64);
            let flags = epoll::EventFlags::IN | epoll::EventFlags::ET;
            epoll::add(&poll, &peer.socket, data, flags)?;
        }
        let mut left = self.peers.len();
        let mut events = Vec::with_capacity(256);
        while left > 0 {
            events.clear();
            epoll::wait(&poll, rustix::buffer::spare_capacity(&mut events), None)?;
            for event in &events {
                if !self.serve(event.data.u64() as usize)? {
                    left -= 1;
                }
            }
        }
        Ok(self.served)
    }

    /// Receives, appends and responds. Returns false when the connection is closed.
    fn serve(&mut self, at: usize) -> Outcome<bool> {
        loop {
            let peer = self.peers.get_mut(at).ok_or("no such peer")?;
            let room = peer.buffer.get_mut(peer.filled..).unwrap_or_default();
            let wanted = room.len();
            let received = match peer.socket.read(room) {
                Ok(0) => return Ok(false),
                Ok(received) => received,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(true),
                // the client disconnected with responses in flight
                Err(_) => return Ok(false),
            };
            peer.filled += received;
            let whole = self.append(at)?;
            let peer = self.peers.get_mut(at).ok_or("no such peer")?;
            if whole > 0 && peer.socket.write_all(&vec![1; whole * RESPONSE_SIZE]).is_err() {
                return Ok(false);
            }
            if received < wanted {
                return Ok(true);
            }
        }
    }

    /// Appends the complete requests received on a connection, and returns their number.
    fn append(&mut self, at: usize) -> Outcome<usize> {
        let size = self.size;
        let whole = self.peers.get(at).ok_or("no such peer")?.filled / size;
        for request in 0..whole {
            let position = self.next_position();
            let peer = self.peers.get(at).ok_or("no such peer")?;
            let bytes = peer.buffer.get(request * size..(request + 1) * size);
            self.file.write_all_at(bytes.unwrap_or_default(), position)?;
        }
        let peer = self.peers.get_mut(at).ok_or("no such peer")?;
        peer.buffer.copy_within(whole * size..peer.filled, 0);
        peer.filled -= whole * size;
        self.served += whole as u64;
        Ok(whole)
    }

    fn by_ring(mut self, append_too: bool) -> Outcome<u64> {
        let mut ring: IoUring = IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_coop_taskrun()
            .build(4096)?;
        let mut left = self.peers.len();
        for at in 0..left {
            let entry = self.receive(at)?;
            push(&mut ring, &entry)?;
        }
        let mut done = Vec::new();
        while left > 0 {
            ring.submit_and_wait(1)?;
            done.extend(ring.completion().map(|entry| (entry.user_data(), entry.result())));
            for (data, result) in done.drain(..) {
                let (kind, at) = (data >> 32, (data & 0xffff_ffff) as usize);
                match kind {
                    RECEIVED if result <= 0 => left -= 1,
                    RECEIVED => {
                        let peer = self.peers.get_mut(at).ok_or("no such peer")?;
                        peer.filled += result as usize;
                        self.respond(&mut ring, at, append_too)?;
                    }
                    SENT if result < 0 => left -= 1,
                    SENT => {
                        if append_too {
                            self.compact(at)?;
                        }
                        let entry = self.receive(at)?;
                        push(&mut ring, &entry)?;
                    }
                    _ if result < 0 => return Err(format!("append: error {result}").into()),
                    _ => {}
                }
            }
        }
        Ok(self.served)
    }

    /// Appends the received requests, by system call or through the ring, then sends the responses.
    fn respond(&mut self, ring: &mut IoUring, at: usize, by_ring: bool) -> Outcome {
        let whole = if by_ring { self.submit_appends(ring, at)? } else { self.append(at)? };
        let entry = if whole == 0 {
            self.receive(at)?
        } else {
            let peer = self.peers.get_mut(at).ok_or("no such peer")?;
            peer.unsent.resize(whole * RESPONSE_SIZE, 1);
            let fd = types::Fd(peer.socket.as_raw_fd());
            let send = opcode::Send::new(fd, peer.unsent.as_ptr(), (whole * RESPONSE_SIZE) as u32);
            send.build().user_data(SENT << 32 | at as u64)
        };
        push(ring, &entry)
    }

    /// Submits one write per complete request, linked with `IO_LINK` so that the responses, which
    /// the caller submits next, are sent after the writes. Returns the number of requests.
    fn submit_appends(&mut self, ring: &mut IoUring, at: usize) -> Outcome<usize> {
        let file = types::Fd(self.file.as_raw_fd());
        let size = self.size;
        let whole = self.peers.get(at).ok_or("no such peer")?.filled / size;
        for request in 0..whole {
            let position = self.next_position();
            let peer = self.peers.get(at).ok_or("no such peer")?;
            let bytes = peer.buffer.get(request * size..).unwrap_or_default();
            let write = opcode::Write::new(file, bytes.as_ptr(), size as u32).offset(position);
            let entry = write.build().flags(squeue::Flags::IO_LINK);
            push(ring, &entry.user_data(APPENDED << 32 | at as u64))?;
        }
        self.served += whole as u64;
        Ok(whole)
    }

    /// Drops the requests whose responses have been sent.
    fn compact(&mut self, at: usize) -> Outcome {
        let size = self.size;
        let peer = self.peers.get_mut(at).ok_or("no such peer")?;
        let whole = peer.filled / size;
        peer.buffer.copy_within(whole * size..peer.filled, 0);
        peer.filled -= whole * size;
        Ok(())
    }

    fn receive(&mut self, at: usize) -> Outcome<squeue::Entry> {
        let peer = self.peers.get_mut(at).ok_or("no such peer")?;
        let room = peer.buffer.get_mut(peer.filled..).unwrap_or_default();
        let fd: RawFd = peer.socket.as_raw_fd();
        let receive = opcode::Recv::new(types::Fd(fd), room.as_mut_ptr(), room.len() as u32);
        Ok(receive.build().user_data(RECEIVED << 32 | at as u64))
    }
}

const RECEIVED: u64 = 1;
const SENT: u64 = 2;
const APPENDED: u64 = 3;

#[expect(
    unsafe_code,
    reason = "the buffers of an entry live until its completion: peers outlive the ring"
)]
fn push(ring: &mut IoUring, entry: &squeue::Entry) -> Outcome {
    // SAFETY: every buffer is a peer's `buffer` or `unsent`. Neither is moved or freed while an
    // entry that refers to it is in flight, because a peer has only one receive or one send in
    // flight.
    while unsafe { ring.submission().push(entry) }.is_err() {
        ring.submit()?;
    }
    Ok(())
}

//! Tests of which side sends a response: the thread that produces it, or the connection's I/O
//! future.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Wake;

use futures_util::FutureExt;
use ottla_client::ByteStream;
use ottla_log::storage::{Disk, OpenMode, RealDisk};
use ottla_wire::base::Offset;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::super::transport::Incoming;
use super::*;

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

struct Fixture {
    outbox: Arc<Outbox>,
    client: Box<dyn ByteStream>,
    wakes: Arc<Wakes>,
}

const QUIET: PollEnd = PollEnd {
    progressed: false,
    unsent: false,
    awaits: false,
    done: false,
    read_closed: false,
    muted: false,
    holds: 0,
    owed: 0,
};

impl Fixture {
    async fn new() -> Self {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let listener = tokio::net::TcpListener::bind(any).await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let socket = listener.accept().await.unwrap().0;
        Self::with(Transport::Tcp(socket), client)
    }

    fn with(transport: Transport, client: impl ByteStream + 'static) -> Self {
        let outbox = Arc::new(Outbox::new(Arc::new(transport), CoreAffinity::new(0, 0)));
        let fixture = Self { outbox, client: Box::new(client), wakes: Arc::default() };
        fixture.outbox.register(&Waker::from(Arc::clone(&fixture.wakes)));
        fixture
    }

    fn open(&self) -> ReplySlot {
        self.outbox.open(ApiKey::Produce, RequestTicket::free())
    }

    fn taken(&self) -> Vec<Segment> {
        let mut out = VecDeque::new();
        self.outbox.take(&mut out).unwrap();
        out.into_iter().flat_map(|finished| finished.segments).collect()
    }

    fn woken(&self) -> bool {
        self.outbox.register(&Waker::from(Arc::clone(&self.wakes)));
        self.wakes.0.swap(0, Ordering::Relaxed) > 0
    }

    async fn receive(&mut self, expected: &[u8]) {
        let mut read = vec![0; expected.len()];
        self.client.read_exact(&mut read).await.unwrap();
        assert_eq!(read, expected);
    }
}

fn bytes(text: &'static str) -> Vec<Segment> {
    vec![Segment::Bytes(Bytes::from_static(text.as_bytes()))]
}

fn run<F: Future<Output = ()>>(test: F) {
    actix::System::new().block_on(test);
}

#[test]
fn a_single_short_file_response_is_written_inline() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        std::fs::write(&path, "0123456789").unwrap();
        let file = RealDisk.open(&path, OpenMode::Read).unwrap();
        let base = Offset::ZERO;
        let range = LogSlice { file, position: 2, length: 3, segment_base_offset: base };
        let mut fixture = Fixture::new().await;
        let mut answer = bytes("head ");
        answer.push(Segment::File(range));
        fixture.open().send(answer);
        fixture.receive(b"head 234").await;
        assert_eq!((fixture.outbox.in_flight(), fixture.woken()), (0, false));
    });
}

#[test]
fn a_single_response_is_written_inline() {
    run(async {
        let mut fixture = Fixture::new().await;
        let slot = fixture.open();
        std::thread::scope(|other| other.spawn(move || slot.send(bytes("one"))).join()).unwrap();
        fixture.receive(b"one").await;
        assert_eq!(fixture.outbox.in_flight(), 0);
        assert!(!fixture.woken());
        // An empty response needs no wake-up either.
        fixture.open().none();
        assert_eq!(fixture.outbox.in_flight(), 0);
        assert!(!fixture.woken());
        // A response that is sent directly still wakes the connection's I/O future if the future is
        // waiting for it.
        fixture.taken();
        assert!(fixture.outbox.release(&PollEnd { awaits: true, ..QUIET }));
        fixture.open().send(bytes("two"));
        fixture.receive(b"two").await;
        assert!(fixture.woken());
    });
}

#[test]
fn answers_of_a_client_that_does_not_wait_are_left_to_the_pump() {
    run(async {
        let mut fixture = Fixture::new().await;
        let (first, second) = (fixture.open(), fixture.open());
        second.send(bytes("two"));
        assert!(fixture.taken().is_empty());
        assert!(fixture.outbox.release(&QUIET));
        first.send(bytes("one"));
        assert!(fixture.woken());
        assert_eq!(fixture.taken().len(), 2);
        assert!(fixture.outbox.release(&QUIET));
        for _ in 1..DIRECT_SEND_AFTER {
            fixture.open().send(bytes("more"));
            assert_eq!(fixture.taken().len(), 1);
            assert!(fixture.outbox.release(&QUIET));
        }
        fixture.open().send(bytes("direct"));
        fixture.receive(b"direct").await;
    });
}

#[test]
fn only_the_pump_writes_to_streams_that_are_not_sockets() {
    let (server, client) = tokio::io::duplex(100);
    let server = Transport::new(Incoming::Stream(Box::new(server))).unwrap();
    let fixture = Fixture::with(server, client);
    for _ in 0..100 {
        let mut slot = fixture.open();
        slot.served_by(1);
        slot.send(bytes("one"));
        assert!(fixture.woken());
        assert_eq!(fixture.taken().len(), 1);
        assert!(fixture.outbox.release(&QUIET));
    }
    // A connection that is not a TCP socket also never considers moving to the core that produces
    // its responses.
    assert!(!fixture.outbox.take(&mut VecDeque::new()).unwrap());
}

#[test]
fn no_inline_write_happens_while_the_pump_writes() {
    run(async {
        let fixture = Fixture::new().await;
        fixture.taken();
        fixture.open().send(bytes("in its turn"));
        assert!(!fixture.outbox.release(&QUIET), "there is something to write");
        assert_eq!(fixture.taken().len(), 1);
        assert!(fixture.outbox.release(&PollEnd { unsent: true, ..QUIET }));
        fixture.open().send(bytes("behind it"));
        assert!(fixture.woken());
        assert_eq!(fixture.taken().len(), 1);
    });
}

#[test]
fn the_pump_finishes_a_partial_write() {
    run(async {
        let mut fixture = Fixture::new().await;
        let piece = vec![7; 10_000];
        let mut sent = 0;
        let rest = loop {
            fixture.open().send(vec![Segment::Bytes(piece.clone().into())]);
            sent += piece.len();
            if fixture.outbox.in_flight() > 0 {
                break fixture.taken();
            }
        };
        assert!(fixture.woken());
        let [Segment::Bytes(rest)] = &rest[..] else { panic!("{rest:?}") };
        let mut read = vec![0; sent - rest.len()];
        fixture.client.read_exact(&mut read).await.unwrap();
        assert!(read.iter().all(|byte| *byte == 7));
        assert!(fixture.client.read(&mut [0; 1]).now_or_never().is_none());
    });
}

#[test]
fn a_closed_outbox_sends_nothing_and_releases_the_socket() {
    run(async {
        let mut fixture = Fixture::new().await;
        let slot = fixture.open();
        fixture.outbox.close();
        slot.send(bytes("late"));
        assert_eq!(fixture.client.read(&mut [0; 1]).await.unwrap(), 0);
    });
}

//! Tests of writing responses from memory and from files, to a real socket and to another stream.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_log::follower::{FollowerAction, LogCommand};
use ottla_log::partition::{Isolation, Leadership, ReadRequest};
use ottla_log::storage::crash::CrashDisk;
use ottla_log::storage::{Disk, DiskFile, LogSlice, OpenMode, RealDisk};
use ottla_runtime::{MemoryBudget, ReplyPort, RequestTicket, blocking};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use tokio::io::{AsyncRead, AsyncReadExt, BufStream, DuplexStream};

use super::super::transport::Incoming;
use super::*;
use crate::partition::messages::Read;
use crate::partition::testing::{BROKER, Rig, batch, spec};
use crate::partition::{PartitionSpec, Replicate};

fn run<F: Future<Output = ()>>(test: F) {
    actix::System::new().block_on(async {
        tokio::time::timeout(Duration::from_secs(20), test).await.unwrap();
    });
}

async fn pair() -> (Transport, TcpStream) {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let listener = tokio::net::TcpListener::bind(any).await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (Transport::Tcp(listener.accept().await.unwrap().0), client)
}

/// A stream that buffers writes until it is flushed.
fn stream_pair() -> (Transport, DuplexStream) {
    let (server, client) = tokio::io::duplex(100_000);
    let server = Incoming::Stream(Box::new(BufStream::new(server)));
    (Transport::new(server).unwrap(), client)
}

fn file(dir: &Path, content: &[u8]) -> Arc<dyn DiskFile> {
    let path = dir.join("segment");
    std::fs::write(&path, content).unwrap();
    RealDisk.open(&path, OpenMode::Read).unwrap()
}

fn slice(file: &Arc<dyn DiskFile>, range: std::ops::Range<usize>) -> Segment {
    Segment::File(LogSlice {
        file: Arc::clone(file),
        position: range.start as u64,
        length: u32::try_from(range.len()).unwrap(),
        segment_base_offset: Offset::ZERO,
    })
}

fn reply(segments: Vec<Segment>) -> Finished {
    Finished { segments, ticket: RequestTicket::free() }
}

fn turn(
    writer: &mut Writer,
    server: &Transport,
    cx: &mut Context<'_>,
) -> Poll<io::Result<Written>> {
    writer.begin_poll();
    writer.poll_write(server, cx)
}

/// Writes everything in `writer` while `client` reads it all.
async fn write_all(
    mut writer: Writer,
    server: Transport,
    mut client: impl AsyncRead + Unpin,
) -> Vec<u8> {
    let writing = async move {
        while poll_fn(|cx| turn(&mut writer, &server, cx)).await.unwrap() != Written::All {}
        writer.sent()
    };
    let mut read = Vec::new();
    let (sent, _) = futures_util::join!(writing, client.read_to_end(&mut read));
    assert_eq!(sent, read.len() as u64);
    read
}

#[test]
fn bytes_and_file_ranges_leave_in_order() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        // Larger than any socket buffer, so that every kind of partial write occurs.
        let content: Vec<u8> = (0..9_000_000_u32).map(|i| (i % 251) as u8).collect();
        let file = file(dir.path(), &content);
        let head = Bytes::from(vec![0xAA; 3_000_000]);
        let writer = |file: &Arc<dyn DiskFile>| {
            let mut writer = Writer::default();
            for start in [0, 1_000_000, 17] {
                writer.queue.push_back(reply(vec![
                    Segment::Bytes(head.slice(..40)),
                    slice(file, start..start + 5_000_000),
                    Segment::Bytes(Bytes::new()),
                    Segment::Bytes(head.clone()),
                    slice(file, 7..7),
                    Segment::Bytes(head.slice(..1)),
                ]));
                writer.queue.push_back(reply(Vec::new()));
            }
            writer
        };
        let mut expected = Vec::new();
        for start in [0, 1_000_000, 17] {
            expected.extend_from_slice(&head[..40]);
            expected.extend_from_slice(&content[start..start + 5_000_000]);
            expected.extend_from_slice(&head);
            expected.extend_from_slice(&head[..1]);
        }
        let (server, client) = pair().await;
        assert!(write_all(writer(&file), server, client).await == expected);
        let (server, client) = stream_pair();
        assert!(write_all(writer(&file), server, client).await == expected);
        // A file without an OS file descriptor.
        let disk = CrashDisk::new();
        disk.create_dir_all(Path::new("/logs")).unwrap();
        let file = disk.open(Path::new("/logs/segment"), OpenMode::Create).unwrap();
        file.write_at(&[IoSlice::new(&content)], 0).unwrap();
        let (server, client) = pair().await;
        assert!(write_all(writer(&file), server, client).await == expected);
    });
}

#[test]
fn a_stream_that_stalls_holds_little_of_a_file_and_that_is_counted() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let file = file(dir.path(), &[1; 1_000_000]);
        let mut writer = Writer::default();
        writer.queue.push_back(reply(vec![slice(&file, 0..1_000_000)]));
        let (server, _client) = stream_pair();
        let stalled = poll_fn(|cx| Poll::Ready(turn(&mut writer, &server, cx))).await;
        assert!(stalled.is_pending());
        assert!((1..=COPIED as usize).contains(&writer.unsent_bytes()));
        assert_eq!(writer.unsent_bytes(), writer.uncharged_bytes());
    });
}

#[test]
fn a_response_ends_if_its_log_was_truncated_although_the_file_has_grown_again() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let rig = Rig::real(dir.path());
        let name = TopicPartition::new("a", 0);
        let replicas = vec![BROKER, BrokerId(2)];
        let epoch = LeaderEpoch(2);
        let leadership = Leadership { leader: BrokerId(2), epoch, isr: replicas.clone(), replicas };
        rig.open(PartitionSpec { leadership, ..spec("a", 0) }).await;
        let apply = async |action| {
            let command = LogCommand {
                partition: name.clone(),
                topic_id: spec("a", 0).topic_id,
                epoch,
                action,
                committed: Offset(1),
                leader_start: Offset::NONE,
                expired: None,
                late_writes_start: None,
                dropped_end: Offset::ZERO,
            };
            let (reply, response) = ReplyPort::oneshot();
            rig.partitions.send(&name, Replicate { command, reply });
            response.await.unwrap();
        };
        apply(FollowerAction::Append(batch(1))).await;
        let (reply_port, response) = ReplyPort::oneshot();
        let request = ReadRequest::at(Offset(0), Isolation::ReadUncommitted);
        let read = Read { request, max_bytes: 1_000, allows_follower: true, reply: reply_port };
        rig.partitions.send(&name, read);
        let records = response.await.unwrap().records.unwrap();
        apply(FollowerAction::Truncate(epoch, Offset(0))).await;
        apply(FollowerAction::Append(batch(2))).await;

        let (socket, _socket_peer) = pair().await;
        let (stream, _stream_peer) = stream_pair();
        for server in [socket, stream] {
            let mut writer = Writer::default();
            writer.queue.push_back(reply(vec![Segment::File(records.clone())]));
            assert!(poll_fn(|cx| turn(&mut writer, &server, cx)).await.is_err());
            assert_eq!(writer.sent(), 0);
        }
        assert!(rig.close().await);
    });
}

#[test]
fn many_small_replies_leave_together() {
    run(async {
        let mut writer = Writer::default();
        let mut expected = Vec::new();
        for i in 0..500_u16 {
            let bytes = Bytes::copy_from_slice(&i.to_be_bytes());
            expected.extend_from_slice(&bytes);
            writer.queue.push_back(reply(vec![Segment::Bytes(bytes)]));
        }
        assert_eq!(writer.unsent_bytes(), 1_000);
        let (server, client) = pair().await;
        assert_eq!(write_all(writer, server, client).await, expected);
    });
}

/// Sends a long file range and returns the socket's send buffer size afterwards.
async fn buffer_after_a_file(mut writer: Writer) -> usize {
    let dir = tempfile::tempdir().unwrap();
    let file = file(dir.path(), &vec![1; 300_000]);
    writer.queue.push_back(reply(vec![slice(&file, 0..300_000)]));
    let (server, mut client) = pair().await;
    let mut read = vec![0; 300_000];
    let writing = async {
        while poll_fn(|cx| turn(&mut writer, &server, cx)).await.unwrap() != Written::All {}
    };
    let (_, read) = futures_util::join!(writing, client.read_exact(&mut read));
    read.unwrap();
    SockRef::from(server.tcp().unwrap()).send_buffer_size().unwrap()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "expects Linux's buffer sizes")]
fn the_socket_buffer_of_a_local_peer_is_tuned_unless_configured() {
    run(async {
        // The kernel doubles the requested size.
        assert_eq!(buffer_after_a_file(Writer::new(true)).await, 2 * LOCAL_BUFFER);
        assert_ne!(buffer_after_a_file(Writer::new(false)).await, 2 * LOCAL_BUFFER);
    });
}

#[test]
#[cfg(all(target_os = "linux", not(ottla_posix)))]
fn a_file_range_leaves_without_a_pipe_when_all_are_lent() {
    use crate::os::pipe::Pipe;
    run(async {
        let lent: Vec<Pipe> = std::iter::from_fn(Pipe::borrow).take(1_000).collect();
        assert!(Pipe::borrow().is_none());
        let dir = tempfile::tempdir().unwrap();
        let content: Vec<u8> = (0..3_000_000_u32).map(|i| (i % 253) as u8).collect();
        let file = file(dir.path(), &content);
        let mut writer = Writer::default();
        writer.queue.push_back(reply(vec![slice(&file, 5..3_000_000)]));
        let (server, client) = pair().await;
        assert!(write_all(writer, server, client).await == content[5..]);
        drop(lent);
    });
}

#[test]
fn a_truncated_file_closes_the_connection() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let file = file(dir.path(), &[1; 100]);
        let mut writer = Writer::default();
        writer.queue.push_back(reply(vec![slice(&file, 50..200)]));
        let ((server, _client), (stream, _reader)) = (pair().await, stream_pair());
        for server in [server, stream] {
            let error = poll_fn(|cx| turn(&mut writer, &server, cx)).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
        }
    });
}

#[test]
fn a_ticket_is_freed_after_the_last_byte() {
    run(async {
        let budget = MemoryBudget::new(1_000);
        let mut permit = budget.permit();
        permit.hold(600);
        let mut writer = Writer::default();
        let large = Segment::Bytes(Bytes::from(vec![1; 50_000_000]));
        writer
            .queue
            .push_back(Finished { segments: vec![large], ticket: RequestTicket::new(permit) });
        let (server, mut client) = pair().await;
        let stalled = async {
            while poll_fn(|cx| turn(&mut writer, &server, cx)).await.unwrap() != Written::All {}
        };
        assert!(tokio::time::timeout(Duration::from_millis(50), stalled).await.is_err());
        assert_eq!(budget.used(), 600);
        let mut read = Vec::new();
        let writing = async {
            while poll_fn(|cx| turn(&mut writer, &server, cx)).await.unwrap() != Written::All {}
            drop(server);
        };
        let (_, read_bytes) = futures_util::join!(writing, client.read_to_end(&mut read));
        assert_eq!(read_bytes.unwrap(), 50_000_000);
        assert_eq!(budget.used(), 0);
    });
}

#[test]
fn a_write_turn_is_bounded() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let content = vec![7; 8 << 20];
        let file = file(dir.path(), &content);
        for segment in [Segment::Bytes(content.clone().into()), slice(&file, 0..content.len())] {
            let (server, client) = pair().await;
            let mut writer = Writer::default();
            writer.queue.push_back(reply(vec![segment]));
            let reading = blocking({
                let client = client.into_std().unwrap();
                client.set_nonblocking(false).unwrap();
                move || std::io::copy(&mut &client, &mut std::io::sink()).unwrap()
            });
            let mut before = 0;
            loop {
                let written = poll_fn(|cx| turn(&mut writer, &server, cx)).await.unwrap();
                let sent = writer.sent() - before;
                // One poll may exceed `CALL_BYTES` by the 1 MiB in a pipe, whose contents are sent
                // in one call.
                assert!(sent < (CALL_BYTES + (1 << 20)) as u64, "{sent} in one poll");
                before = writer.sent();
                if written == Written::All {
                    break;
                }
            }
            drop(server);
            assert_eq!(reading.await.unwrap(), content.len() as u64);
        }
    });
}

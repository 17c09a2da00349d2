//! Tests of the state machine, with the test as its clients and its clock.

use std::net::Ipv4Addr;

use super::*;
use crate::acl;
use crate::protocol::{CreateMode, ErrorCode, Operation, Read, Request, Response, SetWatches};

const ONE: ConnectionId = ConnectionId(1);
const TWO: ConnectionId = ConnectionId(2);
const TIMEOUT_MS: u32 = 10_000;

struct Rig {
    machine: Machine,
    now_ms: u32,
    /// The state that the logged transactions build.
    replayed: State,
}

impl Rig {
    fn with_state(state: State) -> Self {
        let config = Arc::new(Config::of("dataDir=/d").unwrap());
        Self {
            machine: Machine::new(Tick::at(0), config, state.clone()),
            now_ms: 0,
            replayed: state,
        }
    }

    /// A new server with the sessions 1 and 2 on the connections [`ONE`] and [`TWO`].
    fn new() -> Self {
        let mut rig = Self::with_state(State::new());
        rig.connect(ONE, None, 0);
        rig.connect(TWO, None, 0);
        rig
    }

    /// Runs one input, checks that replaying its log gives the same state, and returns the other
    /// outputs.
    fn run(&mut self, input: impl FnOnce(&mut Machine, Tick, &mut Vec<Output>)) -> Vec<Output> {
        let mut out = Vec::new();
        input(&mut self.machine, Tick::at(self.now_ms), &mut out);
        out.retain(|output| {
            let Output::Log(transaction) = output else { return true };
            self.replayed.replay(transaction).unwrap();
            false
        });
        assert_eq!(&self.replayed, self.machine.state());
        out
    }

    fn connect(&mut self, id: ConnectionId, session: Option<i64>, password: u8) -> Vec<Output> {
        let request = ConnectRequest {
            last_zxid_seen: 0,
            timeout_ms: TIMEOUT_MS.cast_signed(),
            session: session.map(SessionId),
            password: vec![password; 16].into(),
            has_read_only_flag: true,
        };
        let (address, seed) =
            ((Ipv4Addr::LOCALHOST, 5).into(), SessionSeed { id: 0, password: [7; 16] });
        self.run(|machine, now, out| machine.on_connect(now, id, address, &request, seed, out))
    }

    fn send(&mut self, id: ConnectionId, request: Request) -> Vec<Output> {
        self.run(|machine, now, out| machine.on_request(now, id, 0, request, out))
    }

    fn write(&mut self, operation: Operation) -> Vec<Output> {
        self.send(ONE, Request::Write(operation))
    }

    fn watch(&mut self, what: Read, path: &str) -> Vec<Output> {
        self.send(TWO, Request::Read { what, path: path.to_owned(), watch: true })
    }

    fn advance(&mut self, ms: u32) -> Vec<Output> {
        self.now_ms += ms;
        self.run(Machine::on_time)
    }

    fn has(&self, path: &str) -> bool {
        self.replayed.tree.get(path).is_some()
    }

    fn response(&self, response: &Response) -> Output {
        Output::Respond(ONE, response.encode(0, self.replayed.zxid))
    }
}

fn create(path: &str, mode: CreateMode) -> Operation {
    let (is_sequential, acl) = (path.ends_with('-'), acl::open().to_vec());
    Operation::Create {
        path: path.into(),
        data: None,
        acl,
        mode,
        is_sequential,
        returns_stat: true,
    }
}

fn delete(path: &str) -> Operation {
    Operation::Delete { path: path.to_owned(), version: -1 }
}

fn set(path: &str, version: i32) -> Operation {
    Operation::SetData { path: path.to_owned(), data: Some(Bytes::from_static(b"x")), version }
}

fn notify(what: EventType, path: &str) -> Output {
    Output::Notify(TWO, event(what, path))
}

#[test]
fn a_silent_session_expires_and_takes_its_ephemeral_nodes_along() {
    let mut rig = Rig::new();
    rig.write(create("/owner", CreateMode::Ephemeral));
    assert_eq!(rig.advance(TIMEOUT_MS - 1), []);
    rig.watch(Read::Exists, "/owner");
    assert_eq!(rig.advance(1), [Output::Close(ONE), notify(EventType::Deleted, "/owner")]);
    let expired = connect_response(SessionId(0), &vec![0; 16].into(), 0, true);
    assert_eq!(rig.connect(ONE, Some(1), 7), [Output::Respond(ONE, expired), Output::Close(ONE)]);
}

#[test]
fn a_session_moves_to_a_new_connection_only_with_its_password() {
    let (mut rig, new) = (Rig::new(), ConnectionId(3));
    assert_eq!(rig.connect(new, Some(1), 8).last(), Some(&Output::Close(new)));
    assert_eq!(rig.connect(new, Some(1), 7).first(), Some(&Output::Close(ONE)));
    assert_eq!(rig.write(create("/late", CreateMode::Persistent)), []);
    assert!(!rig.has("/late"));
}

#[test]
fn after_a_restart_a_session_has_its_whole_timeout_to_come_back() {
    let mut rig = Rig::new();
    rig.write(create("/owner", CreateMode::Ephemeral));
    let mut rig = Rig::with_state(rig.replayed);
    rig.advance(TIMEOUT_MS - 1);
    assert!(rig.has("/owner"));
    rig.advance(1);
    assert!(!rig.has("/owner") && rig.replayed.sessions.is_empty());
}

#[test]
fn a_watch_fires_once_and_after_the_log() {
    let mut rig = Rig::new();
    rig.watch(Read::Exists, "/a");
    rig.watch(Read::Children, "/");
    let (mut out, request) = (Vec::new(), Request::Write(create("/a", CreateMode::Persistent)));
    rig.machine.on_request(Tick::at(0), ONE, 0, request, &mut out);
    let [Output::Log(transaction), created, listed, Output::Respond(..)] = &out[..] else {
        panic!("{out:?}")
    };
    assert_eq!(created, &notify(EventType::Created, "/a"));
    assert_eq!(listed, &notify(EventType::ChildrenChanged, "/"));
    rig.replayed.replay(transaction).unwrap();
    assert_eq!(rig.write(set("/a", 0)).len(), 1);
    rig.watch(Read::Data, "/a");
    rig.watch(Read::Children, "/a");
    let out = rig.write(delete("/a"));
    assert_eq!((out.len(), &out[0]), (2, &notify(EventType::Deleted, "/a")));
}

#[test]
fn watches_that_were_missed_while_disconnected_fire_at_once() {
    let mut rig = Rig::new();
    for path in ["/changed", "/same"] {
        rig.write(create(path, CreateMode::Persistent));
    }
    let zxid = rig.replayed.zxid;
    rig.write(set("/changed", 0));
    rig.write(create("/new", CreateMode::Persistent));
    let paths = |all: &[&str]| all.iter().map(|&path| path.to_owned()).collect();
    let (data, exists) = (paths(&["/changed", "/same", "/gone"]), paths(&["/new"]));
    let watches = SetWatches { zxid, data, exists, children: paths(&["/", "/same"]) };
    let missed = [
        notify(EventType::DataChanged, "/changed"),
        notify(EventType::Deleted, "/gone"),
        notify(EventType::Created, "/new"),
        notify(EventType::ChildrenChanged, "/"),
    ];
    assert_eq!(rig.send(TWO, Request::SetWatches(watches))[..4], missed);
    assert_eq!(rig.machine.watches.count(), 2);
}

#[test]
fn a_multi_that_fails_changes_nothing() {
    let mut rig = Rig::new();
    rig.watch(Read::Children, "/");
    let before = rig.replayed.clone();
    let operations = vec![create("/a", CreateMode::Ephemeral), set("/a", 5), delete("/a")];
    let out = rig.send(ONE, Request::Multi(operations));
    let failed = Response::MultiFailed { index: 1, count: 3, error: ErrorCode::BadVersion };
    assert_eq!((out, &rig.replayed), (vec![rig.response(&failed)], &before));
}

#[test]
fn invalid_paths_are_refused() {
    let mut rig = Rig::new();
    for path in ["", "a", "/a/", "//a", "/a/../b", "/a\0b"] {
        let out = rig.write(create(path, CreateMode::Persistent));
        assert_eq!(out, [rig.response(&Response::Error(ErrorCode::BadArguments))], "{path}");
    }
    let out = rig.write(delete("/zookeeper/quota"));
    assert_eq!(out, [rig.response(&Response::Error(ErrorCode::BadArguments))]);
}

#[test]
fn a_container_goes_some_time_after_its_last_child() {
    let mut rig = Rig::new();
    for path in ["/unused", "/used"] {
        rig.write(create(path, CreateMode::Container));
    }
    rig.write(create("/used/lock-", CreateMode::Ephemeral));
    assert!(rig.has("/used/lock-0000000000"));
    rig.advance(60_000);
    assert!(rig.has("/unused") && !rig.has("/used"));
}

#[test]
fn a_connection_with_too_many_watches_is_closed_alone() {
    let mut rig = Rig::new();
    let long = "x".repeat(1_000_000);
    let outputs = (0..100).flat_map(|n| rig.watch(Read::Exists, &format!("/{long}{n}")));
    let closed: Vec<_> = outputs.filter(|it| matches!(it, Output::Close(_))).collect();
    assert_eq!((closed, rig.machine.watches.count()), (vec![Output::Close(TWO)], 0));
}

#[test]
fn random_transactions_keep_the_tree_consistent() {
    let (mut rig, mut random) = (Rig::new(), fastrand::Rng::with_seed(1));
    let modes = [CreateMode::Persistent, CreateMode::Ephemeral, CreateMode::Container];
    for round in 0..3_000 {
        let operation = |_| {
            let path = random.choice(["/a", "/b", "/a/a", "/a/b", "/a/a/a", "/b/a", "/"]).unwrap();
            let choices =
                [create(path, random.choice(modes).unwrap()), delete(path), set(path, -1)];
            random.choice(choices).unwrap()
        };
        let operations = (0..=round % 3).map(operation).collect();
        rig.send(ONE, Request::Multi(operations));
        let tree = &rig.replayed.tree;
        for (path, node) in tree.iter() {
            assert_eq!(usize::try_from(node.num_children), Ok(tree.children(&path).len()));
            assert!(parent_of(&path).is_none_or(|parent| rig.has(parent)));
        }
    }
    assert!(rig.replayed.zxid > 200);
}

#[test]
fn no_bytes_cause_a_panic() {
    let (mut rig, mut random) = (Rig::new(), fastrand::Rng::with_seed(1));
    let mut decoded = 0;
    for _ in 0..20_000 {
        let mut bytes = [0, random.i32(1..20)].map(i32::to_be_bytes).concat();
        let fields: [&[u8]; 5] = [&[0; 4], &[255; 4], b"\0\0\0\x02/a", b"\0\0\0\x01/", &[1]];
        (0..random.u8(..8)).for_each(|_| bytes.extend(random.choice(fields).unwrap()));
        if let Ok((_, request)) = Request::decode(bytes.into()) {
            decoded += rig.send(ONE, request).len();
        }
    }
    assert!(decoded > 1_000);
}

#[test]
fn stats_and_events_need_read_permission() {
    let mut rig = Rig::new();
    rig.send(ONE, Request::Auth { scheme: "digest".into(), credentials: b"a:b"[..].into() });
    let own = crate::protocol::Acl { permissions: 31, scheme: "auth".into(), id: String::new() };
    for change in [set("/s", -1), delete("/s")] {
        rig.write(delete("/s"));
        rig.write(create("/s", CreateMode::Persistent));
        rig.watch(Read::Exists, "/s");
        rig.write(Operation::SetAcl { path: "/s".into(), acl: vec![own.clone()], version: -1 });
        let denied = Response::Error(ErrorCode::NoAuth).encode(0, rig.replayed.zxid);
        assert_eq!(rig.watch(Read::Exists, "/s"), [Output::Respond(TWO, denied)]);
        let [data, exists, children] = [0; 3].map(|_| vec!["/s".to_owned()]);
        let missed = SetWatches { zxid: 0, data, exists, children };
        assert!(matches!(rig.send(TWO, Request::SetWatches(missed))[..], [Output::Respond(..)]));
        rig.send(ONE, Request::Read { what: Read::Exists, path: "/s".into(), watch: true });
        assert!(matches!(rig.write(change)[..], [Output::Notify(ONE, _), Output::Respond(..)]));
    }
}

#[test]
fn status_commands_list_clients_and_watches() {
    let mut rig = Rig::new();
    rig.watch(Read::Exists, "/a");
    let status = |word| rig.machine.status(word);
    assert!(status("stat").contains("\nClients:\n /127.0.0.1:5[1](sid=0x1,to=10000)\n"));
    assert!(!status("srvr").contains("Clients") && status("cons").matches("sid=").count() == 2);
    assert_eq!(status("wchs"), "1 connections watching 1 paths\nTotal watches:1\n");
    assert!(status("envi").starts_with("Environment:\nzookeeper.version=3.4"));
}

#[test]
fn cons_counts_a_request_as_queued_until_its_response_is_released() {
    let mut rig = Rig::with_state(State::new());
    let held = [rig.connect(TWO, None, 0), rig.watch(Read::Exists, "/a")].concat();
    assert!(rig.machine.status("cons").contains("(queued=2,recved=2,sent=0,sid=0x1,lop=SESS,"));
    rig.machine.on_release(Tick::at(2), &held[0]);
    rig.machine.on_release(Tick::at(6), &held[1]);
    let cons = rig.machine.status("cons");
    assert!(cons.contains("(queued=0,recved=2,sent=2,sid=0x1,lop=EXIS,"), "{cons}");
    assert!(cons.ends_with(",llat=6,minlat=2,avglat=4,maxlat=6)\n\n"), "{cons}");
}

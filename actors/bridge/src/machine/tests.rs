//! Runs machines against a tree in memory and a real metadata image, one request at a time, so that
//! a bridge can be stopped between any two.

use kafka_protocol::messages::DeleteTopicsRequest;
use kafka_protocol::protocol::StrBytes;
use ottla_metadata::{
    ConfigRecord, ConfigResource, Decision, DecisionContext, MetadataRecord, RandomSource,
    RegisterBrokerRecord, TopicDefaults, delete_topics, fence_brokers,
};
use ottla_wire::base::TopicId;

use super::*;
use crate::command::Change;
use crate::layout::{self, CONTROLLER, Config, ELECTION, OWNER, REASSIGNMENT};
use crate::test_kit::TopicRules;
use crate::znode::Znode;

const TOPIC: &str = "/brokers/topics/t";
const CONFIG: &str = "/config/topics/t";
const DELETION: &str = "/admin/delete_topics/t";
const ONE: &str = r#"{"version":1,"partitions":{"0":[0,1]}}"#;
const TWO: &str = r#"{"version":1,"partitions":{"0":[0,1],"1":[1,0]}}"#;
const SHORT: &str = r#"{"version":1,"config":{"retention.ms":"5"}}"#;
const LONG: &str = r#"{"version":1,"config":{"retention.ms":"9"}}"#;
const MOVE: &str = r#"{"partitions":[{"topic":"t","partition":0,"replicas":[1,0]}]}"#;
/// The session of the tools; a node's is its id.
const TOOL: usize = 9;

#[derive(Default)]
struct Ids(u128);

impl RandomSource for Ids {
    fn below(&mut self, _: usize) -> usize {
        0
    }
    fn topic_id(&mut self) -> TopicId {
        self.0 += 1;
        TopicId::from_u128(self.0)
    }
}

#[derive(Default)]
struct World {
    /// Each znode, with the session that owns it.
    znodes: BTreeMap<String, (Znode, Option<usize>)>,
    zxid: i64,
    now_ms: u32,
    watches: BTreeSet<(usize, Read)>,
    image: Arc<MetadataImage>,
    /// The image that the bridges see instead.
    lagging: Option<Arc<MetadataImage>>,
    ids: Ids,
    bridges: BTreeMap<usize, Bridge>,
    keeps_topics: bool,
    /// How many commands have had an outcome.
    executed: usize,
    warnings: Vec<String>,
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').unwrap().0
}

impl World {
    /// Three registered brokers, whose machines have not run yet.
    fn unattached() -> Self {
        let mut world = Self::default();
        for id in 0..3 {
            let node_id = BrokerId(id.try_into().unwrap());
            let record = RegisterBrokerRecord { broker_id: node_id, ..Default::default() };
            world.commit(&[MetadataRecord::RegisterBroker(record)]);
            let identity = Identity {
                node_id,
                cluster_id: "ours".to_owned(),
                controller_listener: String::new(),
                controller_address: Some(format!("host:{id}")),
                started_ms: 0,
            };
            world.bridges.insert(id, Bridge::new(identity));
        }
        world
    }

    /// Broker 0 runs the bridge.
    fn new() -> Self {
        let mut world = Self::unattached();
        while world.step(0) {}
        world.settle();
        world
    }

    fn with_topic() -> Self {
        let mut world = Self::new();
        world.put(CONFIG, SHORT);
        world.put(TOPIC, ONE);
        world.settle();
        world
    }

    fn commit(&mut self, records: &[MetadataRecord]) {
        self.image = Arc::new(self.image.apply(records).unwrap().0);
    }

    fn decision(&mut self, command: &Command) -> Decision<Option<Vec<String>>> {
        command.decide(&mut DecisionContext {
            image: &self.image,
            broker: BrokerId(0),
            rules: &TopicRules,
            defaults: TopicDefaults { partitions: 1, replication_factor: Some(1) },
            rng: &mut self.ids,
        })
    }

    fn decide(&mut self, command: &Command) -> bool {
        let decision = self.decision(command);
        self.commit(&decision.records);
        decision.response.is_some()
    }

    /// Makes a change as a client of the Kafka protocol would, without a mark.
    fn by_client(&mut self, change: Change) {
        let mark = Mark::of(&self.image);
        let mut records = self.decision(&Command { change, after: mark.clone(), mark }).records;
        records.pop().expect("the mark is the last record");
        self.commit(&records);
    }

    fn configure_by_client(&mut self, config: Config) {
        let (name, id) = ("t".to_owned(), self.image.topic("t").unwrap().id);
        self.by_client(Change::Alter { name, id, replicas: Vec::new(), config: Some(config) });
    }

    fn delete_by_client(&mut self) {
        let name = StrBytes::from_static_str("t").into();
        let request = DeleteTopicsRequest::default().with_topic_names(vec![name]);
        self.commit(&delete_topics(&self.image, &request).records);
    }

    fn children(&self, path: &str) -> Vec<String> {
        let below = self.znodes.keys().filter(|it| parent(it) == path);
        below.map(|it| it[path.len() + 1..].to_owned()).collect()
    }

    fn read(&mut self, session: usize, read: &Read) -> Value {
        let (Read::Data(path) | Read::Children(path)) = read;
        let Some((znode, owner)) = self.znodes.get(path) else { return Value::Missing };
        self.watches.insert((session, read.clone()));
        match read {
            Read::Data(_) => {
                Value::Data(Znode { is_own: *owner == Some(session), ..znode.clone() })
            }
            Read::Children(_) => Value::Children(self.children(path)),
        }
    }

    fn write(&mut self, session: usize, ops: &[Op]) -> Result<(), ZkError> {
        let (before, mut fired) = (self.znodes.clone(), Vec::new());
        self.zxid += 1;
        if ops.iter().try_for_each(|op| self.apply(session, op, &mut fired)).is_none() {
            self.znodes = before;
            return Err(ZkError::Conflict);
        }
        for (id, bridge) in &mut self.bridges {
            let watched = fired.iter().filter(|it| self.watches.remove(&(*id, (*it).clone())));
            watched.for_each(|read| bridge.on_event(read));
        }
        Ok(())
    }

    fn apply(&mut self, session: usize, op: &Op, fired: &mut Vec<Read>) -> Option<()> {
        let zxid = self.zxid;
        let (Op::Set { path, version, .. }
        | Op::Delete { path, version }
        | Op::Check { path, version }) = op
        else {
            let Op::Create { path, data, is_ephemeral } = op else { return None };
            (parent(path).is_empty() || self.znodes.contains_key(parent(path))).then_some(())?;
            let data = data.clone().into_bytes();
            let znode = Znode { data, czxid: zxid, mzxid: zxid, ctime: zxid, ..Znode::default() };
            fired.push(Read::Children(parent(path).to_owned()));
            let old = self.znodes.insert(path.clone(), (znode, is_ephemeral.then_some(session)));
            return old.is_none().then_some(());
        };
        let (znode, _) = self.znodes.get_mut(path)?;
        [-1, znode.version].contains(version).then_some(())?;
        if let Op::Set { data, .. } = op {
            (znode.data, znode.version, znode.mzxid) =
                (data.clone().into(), znode.version + 1, zxid);
            fired.push(Read::Data(path.clone()));
        } else if let Op::Delete { .. } = op {
            self.children(path).is_empty().then_some(())?;
            self.znodes.remove(path);
            fired.extend([path.as_str(), parent(path)].map(|it| Read::Children(it.to_owned())));
            fired.push(Read::Data(path.clone()));
        }
        Some(())
    }

    /// Writes as a tool does.
    fn put(&mut self, path: &str, data: &str) {
        let op = Op::put(path, self.znodes.get(path).map(|it| &it.0), data.to_owned());
        self.write(TOOL, &[op]).unwrap();
    }

    /// Deletes every znode whose path starts with `prefix`.
    fn remove(&mut self, prefix: &str) {
        let paths = self.znodes.keys().rev().filter(|it| it.starts_with(prefix)).cloned();
        let ops: Vec<_> = paths.map(|path| Op::Delete { path, version: -1 }).collect();
        self.write(TOOL, &ops).unwrap();
    }

    fn data(&self, path: &str) -> Option<&str> {
        self.znodes.get(path).map(|it| std::str::from_utf8(&it.0.data).unwrap())
    }

    fn poll(&mut self, id: usize) -> Option<Request> {
        let (image, may_delete_topics) =
            (Arc::clone(self.lagging.as_ref().unwrap_or(&self.image)), !self.keeps_topics);
        let (status, mut out) = (
            Status { image, is_serving: true, may_delete_topics, ..Status::default() },
            Vec::new(),
        );
        let request = self.bridges.get_mut(&id)?.poll(Tick::at(self.now_ms), status, &mut out);
        let text = |it| if let Output::Warning(text) = it { Some(text) } else { None };
        self.warnings.extend(out.into_iter().filter_map(text));
        request
    }

    /// Performs one request of a machine; returns whether it had one.
    fn step(&mut self, id: usize) -> bool {
        let results = match self.poll(id) {
            None => return false,
            Some(Request::Read(reads)) => {
                let values: Vec<_> = reads.iter().map(|read| Ok(self.read(id, read))).collect();
                self.bridges.get_mut(&id).unwrap().on_read(reads.into_iter().zip(values));
                return true;
            }
            Some(Request::Claim(ops)) => vec![self.write(id, &ops)],
            Some(Request::Write(multis)) => multis.iter().map(|ops| self.write(id, ops)).collect(),
            Some(Request::CatchUp) => vec![Ok(())],
            Some(Request::Execute { fence, command }) => {
                let fenced = self.write(id, &[fence]);
                self.executed += usize::from(fenced.is_ok() && self.decide(&command));
                vec![fenced]
            }
        };
        self.bridges.get_mut(&id).unwrap().on_done(results);
        true
    }

    /// Runs all machines until they are idle, also after their retries.
    fn settle(&mut self) {
        for _ in 0..8 {
            self.now_ms += 1_000;
            let is_idle = (0..2_000).any(|_| (0..3).filter(|id| self.step(*id)).count() == 0);
            assert!(is_idle, "the machines never come to rest");
        }
    }

    /// Stops broker 0. Its session stays.
    fn kill(&mut self) {
        self.bridges.remove(&0);
        self.commit(&fence_brokers(&self.image, &[BrokerId(0)]));
    }

    fn partitions(&self) -> Option<usize> {
        self.image.topic("t").map(|topic| topic.partitions.len())
    }
}

fn retention(ms: &str) -> Config {
    Config::from([("retention.ms".to_owned(), ms.to_owned())])
}

fn creation(config: Config) -> Change {
    Change::Create { name: "t".to_owned(), replicas: vec![vec![BrokerId(1)]], config }
}

/// Kills the bridge after each number of steps. If it had executed the request by then, a client
/// makes the change `undo` before the next bridge starts. `check` is told whether that happened.
fn kill_at_every_step(
    prepare: impl Fn() -> World,
    undo: impl Fn(&mut World),
    check: impl Fn(&World, bool),
) {
    for steps in 0.. {
        let mut world = prepare();
        let before = world.executed;
        let was_busy = (0..steps).all(|_| world.step(0));
        world.kill();
        let is_undone = world.executed > before;
        if is_undone {
            undo(&mut world);
        }
        world.settle();
        assert_eq!(world.executed, before + 1, "killed after {steps} steps");
        assert_eq!(world.children(layout::BROKER_IDS), ["1", "2"]);
        check(&world, is_undone);
        if !was_busy {
            return;
        }
    }
}

#[test]
fn a_topic_is_created_once() {
    let prepare = || {
        let mut world = World::new();
        world.put(CONFIG, SHORT);
        world.put(TOPIC, TWO);
        world
    };
    kill_at_every_step(prepare, World::delete_by_client, |world, is_undone| {
        assert_eq!(world.partitions(), (!is_undone).then_some(2));
        assert_eq!(world.data(TOPIC), (!is_undone).then_some(TWO));
        assert_eq!(world.data(CONFIG), (!is_undone).then_some(SHORT));
    });
}

#[test]
fn a_deletion_spares_the_next_topic_of_that_name() {
    let prepare = || {
        let mut world = World::with_topic();
        world.put(DELETION, "");
        world
    };
    let undo = |world: &mut World| world.by_client(creation(retention("9")));
    kill_at_every_step(prepare, undo, |world, is_undone| {
        assert_eq!(world.partitions(), is_undone.then_some(1));
        assert_eq!((world.data(CONFIG), world.data(DELETION)), (is_undone.then_some(LONG), None));
    });
}

#[test]
fn settings_and_partitions_are_changed_once() {
    let prepare = || {
        let mut world = World::with_topic();
        world.put(CONFIG, LONG);
        world.put(TOPIC, TWO);
        world
    };
    let undo = |world: &mut World| world.configure_by_client(retention("5"));
    kill_at_every_step(prepare, undo, |world, is_undone| {
        assert_eq!(world.data(CONFIG), Some(if is_undone { SHORT } else { LONG }));
        assert_eq!((world.partitions(), world.data(TOPIC)), (Some(2), Some(TWO)));
    });
}

#[test]
fn a_reassignment_and_an_election_are_executed_once_and_removed() {
    for path in [REASSIGNMENT, ELECTION] {
        let prepare = || {
            let mut world = World::with_topic();
            world.put(path, MOVE);
            world
        };
        kill_at_every_step(
            prepare,
            |_| {},
            |world, _| {
                assert_eq!(world.data(path), None);
                assert_eq!(world.data(TOPIC).unwrap().contains("[1,0]"), path == REASSIGNMENT);
                let state = world.data("/brokers/topics/t/partitions/0/state").unwrap();
                assert!(
                    state.contains(r#""leader":1,"#) && state.ends_with(r#""isr":[1]}"#),
                    "{state}"
                );
            },
        );
    }
}

#[test]
fn a_running_reassignment_stays_and_blocks_no_other_command() {
    let mut world = World::with_topic();
    world.put(REASSIGNMENT, &MOVE.replace("[1,0]", "[2,1]"));
    world.settle();
    world.put(CONFIG, LONG);
    world.settle();
    world.kill();
    world.settle();
    assert!(world.data(REASSIGNMENT).is_some());
    assert_eq!((world.executed, world.image.topic_config("t")), (3, Arc::new(retention("9"))));
}

#[test]
fn commands_are_executed_while_the_metadata_keeps_changing() {
    let mut world = World::with_topic();
    world.put("/brokers/topics/a", ONE);
    world.put("/brokers/topics/z", ONE);
    for change in 1..100 {
        world.configure_by_client(retention(&format!("{change}00")));
        world.step(0);
    }
    assert!(world.image.topic("a").is_some() && world.image.topic("z").is_some());
    world.settle();
    assert_eq!(world.executed, 3);
}

#[test]
fn the_late_command_of_a_deposed_bridge_has_no_effect() {
    let mut world = World::new();
    world.put(TOPIC, ONE);
    let late = loop {
        match world.poll(0).unwrap() {
            Request::Execute { command, .. } => break command,
            Request::Read(reads) => {
                let values: Vec<_> = reads.iter().map(|read| Ok(world.read(0, read))).collect();
                world.bridges.get_mut(&0).unwrap().on_read(reads.into_iter().zip(values));
            }
            other => panic!("{other:?}"),
        }
    };
    world.kill();
    world.settle();
    assert_eq!(world.partitions(), Some(1));
    world.delete_by_client();
    assert!(!world.decide(&late));
    assert_eq!(world.partitions(), None);
}

#[test]
fn missing_and_invalid_znodes_are_written_again_and_change_nothing() {
    let contents = |world: &World| -> Vec<(String, Vec<u8>)> {
        let kept = world.znodes.iter().filter(|(path, _)| !path.starts_with(CONTROLLER));
        // A partition's state starts with the controller epoch.
        let data = |path: &str, it: &Znode| {
            it.data[if path.ends_with("state") { 22 } else { 0 }..].to_vec()
        };
        kept.map(|(path, (znode, _))| (path.clone(), data(path, znode))).collect()
    };
    let mut paths: Vec<_> = World::with_topic().znodes.into_keys().collect();
    paths.push("/".to_owned());
    for path in paths {
        for data in [None, Some(""), Some("{\"version\":1,\"partitions\":{\"7\":[")] {
            let mut world = World::with_topic();
            let (image, before) = (Arc::clone(&world.image), contents(&world));
            match data {
                None => world.remove(&path),
                Some(data) if world.data(&path).is_some_and(|it| !it.is_empty()) => {
                    world.put(&path, data);
                }
                Some(_) => continue,
            }
            world.settle();
            assert_eq!(world.image, image, "{path} {data:?}");
            assert_eq!(contents(&world), before, "{path} {data:?}");
        }
    }
}

#[test]
fn invalid_and_refused_requests_are_removed() {
    let mut world = World::new();
    let requests = [
        (TOPIC, "{"),
        (TOPIC, r#"{"version":1,"partitions":{"0":[7]}}"#),
        (DELETION, ""),
        (REASSIGNMENT, "[]"),
        (REASSIGNMENT, MOVE),
        (ELECTION, ""),
        ("/config/changes/config_change_0000000000", "?"),
    ];
    for (path, data) in requests {
        world.put(path, data);
        world.settle();
        assert_eq!((world.data(path), world.partitions()), (None, None), "{path} {data}");
    }
    assert_eq!(world.warnings.len(), 3, "{:?}", world.warnings);
}

#[test]
fn a_tool_that_saw_no_topic_does_not_reset_an_existing_one() {
    let mut world = World::new();
    world.by_client(creation(retention("9")));
    world.put(CONFIG, SHORT);
    world.put(TOPIC, TWO);
    world.settle();
    assert_eq!((world.partitions(), world.data(CONFIG)), (Some(1), Some(LONG)));
    world.remove(CONFIG);
    world.put(CONFIG, r#"{"version":1,"config":{"segment.ms":"7"}}"#);
    world.settle();
    assert_eq!(world.image.topic_config("t").len(), 2);
}

#[test]
fn a_deletion_follows_its_creation_unless_it_is_disabled() {
    for keeps_topics in [false, true] {
        let mut world = World { keeps_topics, ..World::new() };
        world.put(TOPIC, ONE);
        world.put(DELETION, "");
        world.settle();
        assert_eq!((world.partitions(), world.data(DELETION)), (keeps_topics.then_some(1), None));
    }
}

#[test]
fn broker_settings_are_bridged_without_secrets() {
    let mut world = World::new();
    world.commit(&[MetadataRecord::Config(ConfigRecord {
        resource_type: ResourceType::Broker.code(),
        resource_name: "1".to_owned(),
        name: "ssl.key.password".to_owned(),
        value: Some("secret".to_owned()),
    })]);
    let throttle = r#"{"version":1,"config":{"leader.replication.throttled.rate":"7"}}"#;
    for (data, count) in [(throttle, 2), (r#"{"version":1,"config":{}}"#, 1)] {
        world.put("/config/brokers/1", data);
        world.settle();
        assert_eq!(world.image.config(&ConfigResource::broker(BrokerId(1))).unwrap().len(), count);
        assert_eq!(world.data("/config/brokers/1"), Some(data));
    }
}

#[test]
fn a_znode_neither_shows_nor_changes_the_tls_settings_of_a_listener() {
    let mut world = World::new();
    let record = |name: &str| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Broker.code(),
            resource_name: "1".to_owned(),
            name: format!("listener.name.internal.ssl.{name}"),
            value: Some("secret".to_owned()),
        })
    };
    world.commit(&["keystore.key", "keystore.password", "truststore.location"].map(record));
    let open = r#"{"version":1,"config":{"listener.name.internal.ssl.client.auth":"none"}}"#;
    world.put("/config/brokers/1", open);
    world.settle();
    assert_eq!(world.image.config(&ConfigResource::broker(BrokerId(1))).unwrap().len(), 3);
    assert_eq!(world.data("/config/brokers/1"), Some(r#"{"version":1,"config":{}}"#));
}

#[test]
fn the_tree_of_another_cluster_is_left_alone() {
    let (ours, theirs) = (layout::cluster_id("ours"), layout::cluster_id("theirs"));
    let trees: [&[(&str, &str)]; 3] = [
        &[(OWNER, &theirs)],
        &[("/cluster", ""), (layout::CLUSTER_ID, &ours)],
        &[("/brokers", ""), (layout::TOPICS, ""), (TOPIC, ONE)],
    ];
    for tree in trees {
        let mut world = World::unattached();
        tree.iter().for_each(|(path, data)| world.put(path, data));
        let before = world.znodes.clone();
        world.settle();
        assert_eq!((&world.znodes, world.partitions()), (&before, None));
        assert_eq!(world.warnings.len(), 3, "each node warns once");
        assert!(!matches!(world.survey("new"), Start::Form(_)));
    }
}

impl World {
    fn survey(&mut self, name: &str) -> Start {
        let (name, cluster_id) = (name.to_owned(), "ours".to_owned());
        let newcomer = Newcomer { name, cluster_id, is_bound: false, is_empty: true };
        let mut view = View::default();
        loop {
            if let Ok((start, ops)) = newcomer.decide(&view) {
                self.write(TOOL, &ops).unwrap();
                return start;
            }
            for read in view.take_missing() {
                let value = self.read(TOOL, &read);
                view.insert(read, Ok(value));
            }
        }
    }
}

#[test]
fn only_the_founder_forms_the_cluster_and_only_until_it_has_served() {
    let mut world = World::unattached();
    assert_eq!(world.survey("first"), Start::Form("ours".to_owned()));
    assert!(matches!(world.survey("second"), Start::Wait(_)));
    assert_eq!(world.survey("first"), Start::Form("ours".to_owned()));
    world.settle();
    assert!(matches!(world.survey("first"), Start::Join { peers, .. } if peers.len() == 3));
}

#[test]
fn a_reassignment_waits_for_the_topic_that_was_written_before_it() {
    for (assignment, partitions) in [(ONE, Some(1)), (&ONE.replace("[0,1]", "[7]"), None)] {
        let mut world = World::with_topic();
        world.put(DELETION, "");
        world.settle();
        world.put(TOPIC, assignment);
        world.put(REASSIGNMENT, MOVE);
        world.settle();
        assert_eq!((world.partitions(), world.data(REASSIGNMENT)), (partitions, None));
        assert!(world.data(TOPIC).is_none_or(|it| it.contains("[1,0]")));
    }
}

#[test]
fn a_deletion_that_is_older_than_the_topic_is_dropped() {
    let mut world = World::new();
    world.put(DELETION, "");
    world.put(TOPIC, ONE);
    world.settle();
    assert_eq!((world.partitions(), world.data(DELETION)), (Some(1), None));
    assert_eq!(world.warnings.len(), 1, "{:?}", world.warnings);
}

#[test]
fn settings_that_equal_a_lagging_image_undo_the_change_that_it_lacks() {
    let mut world = World::with_topic();
    let lagging = Arc::clone(&world.image);
    world.configure_by_client(retention("9"));
    let current = std::mem::replace(&mut world.image, lagging);
    world.put(CONFIG, SHORT);
    assert!(world.step(0), "the bridge starts a round with the lagging image");
    world.image = current;
    world.settle();
    assert_eq!(world.image.topic_config("t"), Arc::new(retention("5")));
}

#[test]
fn a_parent_that_a_tool_creates_again_is_watched_again() {
    let mut world = World::with_topic();
    world.put(layout::child(layout::DELETIONS, "unknown").as_str(), "");
    let Some(Request::Read(reads)) = world.poll(0) else { panic!("the bridge reads the lists") };
    world.remove(layout::DELETIONS);
    let values: Vec<_> = reads.iter().map(|read| Ok(world.read(0, read))).collect();
    world.bridges.get_mut(&0).unwrap().on_read(reads.into_iter().zip(values));
    world.put(layout::DELETIONS, "");
    world.settle();
    world.put(DELETION, "");
    world.settle();
    assert_eq!(world.partitions(), None);
}

#[test]
fn a_creation_is_not_dropped_for_a_topic_that_only_a_lagging_image_has() {
    let mut world = World::new();
    world.by_client(creation(retention("9")));
    let lagging = Arc::clone(&world.image);
    world.delete_by_client();
    let current = std::mem::replace(&mut world.image, lagging);
    world.put(TOPIC, TWO);
    assert!(world.step(0), "the bridge starts a round with the lagging image");
    world.image = current;
    world.settle();
    assert_eq!(world.partitions(), Some(2));
}

#[test]
fn no_request_reaches_the_next_topic_of_that_name() {
    let requests: [&[(&str, &str)]; 6] = [
        &[(CONFIG, SHORT)],
        &[(TOPIC, TWO)],
        &[(REASSIGNMENT, MOVE)],
        &[(ELECTION, MOVE)],
        &[(TOPIC, TWO), (DELETION, "")],
        &[(CONFIG, SHORT), (REASSIGNMENT, MOVE)],
    ];
    // The topic is replaced after each number of steps; the bridge sees that at once or late.
    for (requests, steps, lag) in requests
        .into_iter()
        .flat_map(|it| (0..12).flat_map(move |steps| [0, 1, 3].map(|lag| (it, steps, lag))))
    {
        let mut world = World::with_topic();
        requests.iter().for_each(|(path, data)| world.put(path, data));
        (0..steps).for_each(|_| _ = world.step(0));
        world.lagging = Some(Arc::clone(&world.image));
        world.delete_by_client();
        let replicas = vec![vec![BrokerId(0), BrokerId(1)]];
        world.by_client(Change::Create { name: "t".to_owned(), replicas, config: retention("9") });
        let created = world.image.topic("t").cloned();
        (0..lag).for_each(|_| _ = world.step(0));
        world.lagging = None;
        world.settle();
        let case = format!("{requests:?} after {steps} steps, {lag} late");
        assert_eq!(world.image.topic("t"), created.as_ref(), "{case}");
        assert_eq!(world.image.topic_config("t"), Arc::new(retention("9")), "{case}");
        assert_eq!((world.data(TOPIC), world.data(CONFIG)), (Some(ONE), Some(LONG)), "{case}");
        assert_eq!([REASSIGNMENT, ELECTION, DELETION].map(|it| world.data(it)), [None; 3]);
    }
}

#[test]
fn a_deletion_that_follows_a_creation_spares_the_next_topic_of_that_name() {
    let mut world = World::new();
    world.put(TOPIC, ONE);
    world.put(DELETION, "");
    while world.executed == 0 {
        assert!(world.step(0));
    }
    world.delete_by_client();
    world.by_client(creation(retention("9")));
    world.settle();
    assert_eq!((world.partitions(), world.data(DELETION)), (Some(1), None));
}

#[test]
fn the_requests_for_a_topic_that_is_too_large_to_mirror_are_executed_once() {
    let mut world = World::new();
    // Long broker ids make a large znode of few partitions.
    let brokers: Vec<_> = (2_000_000_000..2_000_000_100).map(BrokerId).collect();
    for broker_id in brokers.iter().copied() {
        let record = RegisterBrokerRecord { broker_id, ..Default::default() };
        world.commit(&[MetadataRecord::RegisterBroker(record)]);
    }
    let ids: Vec<_> = brokers.iter().map(|id| id.0).collect();
    world.put(TOPIC, &serde_json::json!({"partitions": {"0": ids}}).to_string());
    world.settle();
    let (name, id) = ("t".to_owned(), world.image.topic("t").unwrap().id);
    let replicas = vec![brokers; 900];
    world.by_client(Change::Alter { name, id, replicas, config: None });
    assert_eq!(world.partitions(), Some(900));
    world.put(CONFIG, LONG);
    world.settle();
    assert_eq!(world.image.topic_config("t"), Arc::new(retention("9")));
    assert!(world.warnings.iter().any(|it| it.contains("too large")), "{:?}", world.warnings);
    // Another command replaces the mark.
    world.put("/brokers/topics/other", ONE);
    world.settle();
    world.configure_by_client(retention("5"));
    world.settle();
    assert_eq!((world.executed, world.data(CONFIG)), (3, Some(SHORT)));
    world.put(DELETION, "");
    world.settle();
    assert_eq!((world.partitions(), world.data(TOPIC)), (None, None));
}

#[test]
fn settings_that_only_old_tools_accept_are_translated_instead_of_refused() {
    let mut world = World::new();
    let created = r#"{"config":{"cleanup.policy":"compact","segment.bytes":"1024",
        "message.format.version":"0.10.2"}}"#;
    world.put(CONFIG, created);
    world.put(TOPIC, ONE);
    world.settle();
    let config = world.image.topic_config("t");
    assert_eq!(Vec::from_iter(config.values()), ["compact", "1048576"]);
    assert!(world.warnings.iter().any(|it| it.contains("dropped") && it.contains("raised")));

    let altered = r#"{"config":{"message.timestamp.difference.max.ms":"5",
        "message.downconversion.enable":"false"}}"#;
    world.put(CONFIG, altered);
    world.settle();
    let stored = r#"{"message.timestamp.after.max.ms":"5","message.timestamp.before.max.ms":"5"}"#;
    assert!(world.data(CONFIG).unwrap().contains(stored));
}

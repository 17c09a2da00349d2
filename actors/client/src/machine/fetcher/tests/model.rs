//! Model test: under any interleaving of responses, losses, pauses and leader changes, the
//! application gets the log from its position on, without gaps or duplicates.

use proptest::prelude::*;

use super::*;

/// The number of records in each partition.
const LENGTH: i64 = 60;
const PARTITIONS: i32 = 3;
/// The number of records written in each leader epoch.
const OF_ONE_EPOCH: i64 = 20;
/// The leader epoch of the last records.
const LAST_EPOCH: i32 = 3;

/// The epoch of a record.
fn epoch_at(offset: i64) -> LeaderEpoch {
    LeaderEpoch(1 + i32::try_from(offset / OF_ONE_EPOCH).expect("a short log"))
}

#[derive(Clone, Debug)]
enum Step {
    Poll,
    Respond(usize, u8),
    Lose(usize),
    Take(usize),
    Pause(i32, bool),
    Seek(i32, i64),
    Leader(i32, i32),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        4 => Just(Step::Poll),
        4 => (0..4_usize, 1..9_u8).prop_map(|(which, count)| Step::Respond(which, count)),
        1 => (0..4_usize).prop_map(Step::Lose),
        4 => (1..9_usize).prop_map(Step::Take),
        1 => (0..PARTITIONS, any::<bool>()).prop_map(|(index, on)| Step::Pause(index, on)),
        1 => (0..PARTITIONS, 0..LENGTH).prop_map(|(index, to)| Step::Seek(index, to)),
        1 => (0..PARTITIONS, 1..4_i32).prop_map(|(index, leader)| Step::Leader(index, leader)),
    ];
    prop::collection::vec(step, 0..200)
}

struct World {
    fetcher: Fetcher,
    leaders: Vec<(i32, i32)>,
    wanted: Vec<i64>,
    in_flight: Vec<Output>,
    /// The fetch session state: the offset for each broker and partition.
    sessions: BTreeMap<(i32, i32), i64>,
    now: u32,
}

impl World {
    fn new() -> Self {
        let config = FetcherConfig {
            partition_max_bytes: 300,
            reset: ResetPolicy::Earliest,
            ..FetcherConfig::default()
        };
        let mut fetcher = Fetcher::new(config);
        fetcher.assign(&set(&[0, 1, 2]), false);
        Self {
            fetcher,
            leaders: vec![(1, LAST_EPOCH); PARTITIONS as usize],
            wanted: vec![0; PARTITIONS as usize],
            in_flight: Vec::new(),
            sessions: BTreeMap::new(),
            now: 0,
        }
    }

    fn poll(&mut self) {
        self.now += 150;
        let leaders = metadata(&self.leaders);
        let out = poll(&mut self.fetcher, self.now, &leaders);
        self.in_flight.extend(out.into_iter().filter(|o| !matches!(o, Output::NeedMetadata(_))));
    }

    /// Serves a fetch, keeping session state as a real broker does.
    fn fetch(&mut self, node: i32, request: &FetchRequest, count: i64) -> FetchResponse {
        if request.session_epoch == 0 {
            self.sessions.retain(|(of, _), _| *of != node);
        }
        for gone in request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions) {
            self.sessions.remove(&(node, *gone));
        }
        for asked in request.topics.iter().flat_map(|topic| &topic.partitions) {
            self.sessions.insert((node, asked.partition), asked.fetch_offset);
        }
        let mine = self.sessions.iter().filter(|((of, _), _)| *of == node);
        let answers = mine.map(|((_, index), from)| {
            let (leader, _) = self.leaders[*index as usize];
            if leader != node {
                return data(*index, ResponseError::NotLeaderOrFollower.code(), None);
            }
            // The model's log consists of batches of five records. Like a real broker, return whole
            // batches, starting with the one that contains the fetch offset.
            let base = from - from % 5;
            let batches = (base..(base + count * 5).min(LENGTH)).step_by(5);
            let bytes =
                batches.map(|at| records_of(epoch_at(at), at, 5)).collect::<Vec<_>>().concat();
            data(*index, 0, Some(bytes.into()))
        });
        fetched(node, answers.collect())
    }

    fn respond(&mut self, which: usize, count: i64) {
        if self.in_flight.is_empty() {
            return;
        }
        let output = self.in_flight.remove(which % self.in_flight.len());
        let (now, mut out) = (Tick::at(self.now), Outputs::new());
        match output {
            Output::Fetch { id, node, request, .. } => {
                let response = self.fetch(node.0, &request, count);
                self.fetcher.on_fetched(now, id, &response, &mut out);
            }
            Output::ListOffsets { id, queries, .. } => {
                let index = queries[0].partition.partition;
                self.fetcher.on_offsets(now, id, &offset(index, 0, 0), &mut out);
            }
            Output::EpochEnds { id, queries, .. } => {
                let index = queries[0].partition.partition;
                let epoch = queries[0].epoch.0;
                let end = i64::from(epoch) * OF_ONE_EPOCH;
                self.fetcher.on_epoch_ends(now, id, &epoch_end(index, epoch, end), &mut out);
            }
            Output::Committed { .. } | Output::NeedMetadata(_) => unreachable!("never in flight"),
        }
    }

    fn lose(&mut self, which: usize) {
        if self.in_flight.is_empty() {
            return;
        }
        let (now, mut out) = (Tick::at(self.now), Outputs::new());
        match self.in_flight.remove(which % self.in_flight.len()) {
            Output::Fetch { id, .. } => self.fetcher.on_fetch_failed(now, id, &mut out),
            Output::ListOffsets { id, .. } | Output::EpochEnds { id, .. } => {
                self.fetcher.on_lookup_failed(now, id, &mut out);
            }
            Output::Committed { .. } | Output::NeedMetadata(_) => {}
        }
    }

    fn take(&mut self, limit: usize) {
        for record in self.fetcher.take(limit).expect("no record is corrupt") {
            let wanted = &mut self.wanted[record.partition as usize];
            assert_eq!(record.offset.0, *wanted, "partition {}", record.partition);
            assert!(!self.fetcher.paused().any(|paused| paused.partition == record.partition));
            *wanted += 1;
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Poll => self.poll(),
            Step::Respond(which, count) => self.respond(which, i64::from(count)),
            Step::Lose(which) => self.lose(which),
            Step::Take(limit) => self.take(limit),
            Step::Pause(index, on) => assert!(self.fetcher.pause(&tp(index), on)),
            Step::Seek(index, to) => {
                assert!(self.fetcher.seek(&tp(index), Position::at(Offset(to))));
                self.wanted[index as usize] = to;
            }
            Step::Leader(index, leader) => {
                let known = &mut self.leaders[index as usize];
                *known = (leader, known.1 + 1);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn nothing_is_lost_and_nothing_is_repeated(steps in steps()) {
        let mut world = World::new();
        for step in steps {
            world.step(step);
        }
        for index in 0..PARTITIONS {
            world.step(Step::Pause(index, false));
        }
        // With all partitions resumed and no more failures, the application must consume every
        // record.
        for _ in 0..500 {
            world.poll();
            while !world.in_flight.is_empty() {
                world.respond(0, 3);
            }
            world.take(usize::MAX);
        }
        prop_assert_eq!(world.wanted, vec![LENGTH; PARTITIONS as usize]);
    }
}

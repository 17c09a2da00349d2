//! Log collection: ships services' log files to a topic, line by line. The collector keeps no state
//! of its own. Each record carries its file position in a header, so a new collector resumes where
//! a killed one stopped, and no line is sent twice.
//! `cargo run --example log_collection`

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;

use ottla::{Batch, Engine, NewTopic, Offset, Topic};

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

/// The header that holds the file position at which a line ends.
const END: &str = "end";
/// The number of bytes read from a file at a time.
const CHUNK: u64 = 64 * 1024;

/// The position reached in each file, taken from the last record with that file's name.
async fn positions(log: &Topic) -> Outcome<BTreeMap<String, u64>> {
    let mut positions = BTreeMap::new();
    for index in 0..log.partition_count()? {
        let partition = log.partition(index);
        let mut next = partition.earliest().await?;
        loop {
            let read = partition.read(next).await?;
            if read.records.is_empty() {
                break;
            }
            next = read.next_offset;
            for record in read.records {
                let file = String::from_utf8(record.key.unwrap_or_default().into())?;
                let end = record.headers.iter().find(|header| header.key == END);
                let end = end.and_then(|header| header.value.as_deref()).unwrap_or_default();
                positions.insert(file, String::from_utf8_lossy(end).parse()?);
            }
        }
    }
    Ok(positions)
}

/// Returns the complete lines after `from`, each with its end position. A partly written line is
/// left for the next call.
fn lines(file: &mut File, from: u64) -> std::io::Result<Vec<(u64, Vec<u8>)>> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(from))?;
    file.take(CHUNK).read_to_end(&mut bytes)?;
    let mut end = from;
    let whole = bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
    let lines = whole.map(|line| {
        end += line.len() as u64;
        (end, line[..line.len() - 1].to_vec())
    });
    Ok(lines.collect())
}

/// Sends the new lines of the files in a directory, one batch per chunk, and returns their number.
/// Simulates a crash after `die_after` batches.
async fn collect(directory: &Path, log: &Topic, die_after: usize) -> Outcome<usize> {
    let mut positions = positions(log).await?;
    let (mut sent, mut batches) = (0, 0);
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let position = positions.entry(name.clone()).or_default();
        let mut file = File::open(entry.path())?;
        loop {
            let found = lines(&mut file, *position)?;
            let Some((last, _)) = found.last() else { break };
            if batches == die_after {
                return Ok(sent);
            }
            let mut batch = Batch::new();
            for (end, line) in &found {
                let end = end.to_string();
                let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?;
                let now = i64::try_from(now.as_millis())?;
                let headers = [(END, Some(end.as_bytes()))];
                batch.push_at(now, Some(name.as_bytes()), Some(line), &headers);
            }
            // A batch is appended atomically, so each line is stored together with its file
            // position, or not at all.
            log.append(batch).await?;
            *position = *last;
            sent += found.len();
            batches += 1;
        }
    }
    Ok(sent)
}

/// Simulates services that write `count` lines each and leave the last one unfinished.
fn write(directory: &Path, services: &[&str], from: usize, count: usize) -> std::io::Result<()> {
    for service in services {
        let path = directory.join(format!("{service}.log"));
        let mut file = OpenOptions::new().create(true).append(true).open(path)?;
        for n in from..from + count {
            write!(file, " of {service}\nline {n}")?;
        }
    }
    Ok(())
}

fn main() -> Outcome<()> {
    let files = tempfile::tempdir()?;
    actix::System::new().block_on(async {
        let engine = Engine::ephemeral().without_listener().start().await?;
        engine.admin().create_topic(NewTopic::new("log").partitions(3)).await?;
        let log = engine.topic("log");
        let services = ["orders", "billing", "kitchen"];

        write(files.path(), &services, 0, 20_000)?;
        let first = collect(files.path(), &log, 7).await?;
        write(files.path(), &services, 20_000, 5_000)?;
        let second = collect(files.path(), &log, usize::MAX).await?;
        println!("{first} lines before the crash, {second} after it");
        assert_eq!(collect(files.path(), &log, usize::MAX).await?, 0);

        let mut seen = BTreeSet::new();
        let mut records = 0;
        for index in 0..3 {
            let partition = log.partition(index);
            let (mut next, end) = (Offset::ZERO, partition.latest().await?);
            while next < end {
                let read = partition.read(next).await?;
                next = read.next_offset;
                records += read.records.len();
                seen.extend(read.records.into_iter().map(|record| (record.key, record.value)));
            }
        }
        // Every complete line appears exactly once.
        assert_eq!((records, seen.len()), (75_000, 75_000));
        assert_eq!(first + second, 75_000);
        engine.stop().await;
        Ok(())
    })
}

#[test]
fn every_line_is_collected_once() {
    main().expect("it runs");
}

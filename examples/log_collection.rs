//! Log collection: ships services' log files to a topic, line by line. The collector keeps no state
//! of its own. Each record carries its file position, so a new collector resumes where a killed
//! one stopped, and no line is sent twice.
//! `cargo run --example log_collection`

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;

use ottla::client::{Json, TopicHandle};
use ottla::{Engine, Offset};

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

/// By file name: the position at which a line ends, and its text.
type Log = TopicHandle<String, Json<(u64, String)>>;

/// The number of bytes read from a file at a time.
const CHUNK: u64 = 64 * 1024;

/// Returns the complete lines after `from`, each with its end position. A partly written line is
/// left for the next call.
fn lines(file: &mut File, from: u64) -> std::io::Result<Vec<(u64, String)>> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(from))?;
    file.take(CHUNK).read_to_end(&mut bytes)?;
    let mut end = from;
    let whole = bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
    let lines = whole.map(|line| {
        end += line.len() as u64;
        (end, String::from_utf8_lossy(&line[..line.len() - 1]).into_owned())
    });
    Ok(lines.collect())
}

/// Sends the new lines of the files in a directory, one batch per chunk, and returns their number.
/// Simulates a crash after `die_after` batches.
async fn collect(directory: &Path, log: &Log, die_after: usize) -> Outcome<usize> {
    // A table holds the last record of each key.
    let last_lines = log.table().await?;
    let (mut sent, mut batches) = (0, 0);
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let mut position = last_lines.get(&name)?.map_or(0, |Json((end, _))| end);
        let mut file = File::open(entry.path())?;
        loop {
            let found = lines(&mut file, position)?;
            let Some((last, _)) = found.last() else { break };
            if batches == die_after {
                return Ok(sent);
            }
            log.send_all(found.iter().map(|line| (&name, line))).await?;
            position = *last;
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
        let log: Log = engine.client().topic("log").create(3).await?;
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
            let partition = engine.topic("log").partition(index);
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

//! Restores that meet damage or are interrupted.

use std::sync::Arc;

use ottla_broker::restore::restore;
use ottla_config::Settings;
use ottla_integration::tools::Python;
use ottla_log::storage::Disk;
use ottla_log::storage::crash::{CrashDisk, Fault, Survival};
use ottla_remote::Bucket;
use serde_json::json;

use super::*;
use crate::released_data::unpack;

/// Flips a bit of `text` in the pack that has it, and returns the pack's path.
fn damage(site: &Site, text: &[u8]) -> PathBuf {
    let found = files_under(&site.path("bucket/packs")).into_iter().find_map(|(path, bytes)| {
        Some((bytes.windows(text.len()).position(|it| it == text)?, path, bytes))
    });
    let (at, path, mut bytes) = found.unwrap();
    bytes[at] ^= 1;
    fs::write(&path, bytes).unwrap();
    path
}

fn skip_damage(site: &Site, data: &str) -> (Value, OttlaProcess) {
    let options = site.options(false).data_dir(site.path(data));
    let output = site.restore(&options, &site.path(data), "--skip-damaged --output json");
    (serde_json::from_str(&succeeds(output)).unwrap(), options.start())
}

#[test]
#[ignore = "gate"]
fn transactions_keep_their_outcomes_when_their_markers_are_skipped() {
    let site = Site::new();
    let options = site.options(true).set("ottla.backup.interval.ms", 86_400_000);
    let mut original = options.set("transaction.state.log.num.partitions", 1).start();
    site.ask(&original, "topics --create --topic t");
    site.take_point(&original);
    let mut writer = Python::fetch().program("transactions_over_points.py");
    succeeds(writer.arg(original.bootstrap()).arg(binary::ottla()).output().unwrap());
    original.kill();
    let gap = |report: &Value| {
        let gap = report["gaps"].as_array().unwrap().iter().find(|it| it["topic"] == "t").unwrap();
        json!([gap["first_offset"], gap["last_offset"], gap["aborted_from"]])
    };
    let committed = |broker: &OttlaProcess| {
        succeeds(kcat().args(["-b", &broker.bootstrap(), "-Ceq", "-t", "t"]).output().unwrap())
    };

    // Four markers do not fit into three offsets, so the gap takes the next batch too.
    let pack = damage(&site, b"needle");
    fails(&site.restore(&site.options(false), &site.path("first"), ""), "--skip-damaged");
    let (report, restored) = skip_damage(&site, "first");
    assert_eq!(gap(&report), json!([4, 8, null]));
    assert!(report["reused_bytes"].as_u64() > Some(0), "{report}");
    assert_eq!(committed(&restored), "a1\nc1\nb2\nc2\n");

    // Without the abort list, only the transaction before its first offset has a known outcome.
    fs::remove_file(pack).unwrap();
    let (report, restored) = skip_damage(&site, "second");
    assert_eq!(gap(&report), json!([4, 8, 1]));
    assert_eq!(committed(&restored), "a1\nb2\nc2\n");
}

#[test]
#[ignore = "gate"]
fn an_earlier_point_replaces_one_with_damaged_metadata_only_on_request() {
    let site = Site::new();
    let mut original = site.options(true).set("ottla.backup.interval.ms", 86_400_000).start();
    site.produce(&original, "a\n");
    let earlier = site.take_point(&original);
    site.ask(&original, "configs --alter --topic t --add-config retention.ms=987654321");
    site.take_point(&original);
    original.kill();
    damage(&site, b"987654321");
    fails(&site.restore(&site.options(false), &site.path("data"), ""), &earlier);
    let (report, restored) = skip_damage(&site, "data");
    assert!(report["later_damage"].is_string(), "{report}");
    assert_records(&restored, "0=a");
}

#[test]
#[ignore = "gate"]
fn the_first_point_after_skipped_damage_is_intact() {
    let site = Site::new();
    let options = || site.options(true).set("ottla.backup.interval.ms", 86_400_000);
    let mut original = options().start();
    for line in ["a\n", "needle\n", "c\n"] {
        site.produce(&original, line);
        site.take_point(&original);
    }
    original.stop();
    damage(&site, b"needle");
    let options = options().data_dir(site.path("first"));
    succeeds(site.restore(&options, &site.path("first"), "--skip-damaged"));
    site.take_point(&options.start());

    let (report, restored) = skip_damage(&site, "second");
    assert_eq!(report["gaps"], json!([]));
    assert_records(&restored, "0=a 2=c");
}

/// The batches, aborted transactions and leader epochs of each log.
fn logs_on(disk: &CrashDisk) -> BTreeMap<String, Vec<u8>> {
    let root = Path::new("/data");
    let mut contents = BTreeMap::<_, Vec<u8>>::new();
    let dirs = disk.list(root).unwrap().into_iter();
    for dir in dirs.filter(|it| it.is_dir && it.name != "__cluster_metadata-0") {
        let path = root.join(&dir.name);
        let mut files = disk.list(&path).unwrap();
        files.sort_by(|a, b| a.name.cmp(&b.name));
        for kind in [".log", ".txnindex", "leader-epoch-checkpoint"] {
            let bytes = contents.entry(format!("{} {kind}", dir.name)).or_default();
            for file in files.iter().filter(|it| it.name.ends_with(kind)) {
                bytes.extend(disk.read_small(&path.join(&file.name), 1 << 20).unwrap().unwrap());
            }
        }
    }
    contents
}

#[test]
#[ignore = "gate"]
fn a_restore_that_resumes_after_crashes_writes_the_same_logs_durably() {
    let fixture = unpack("format-5.tar.gz");
    let url = format!("file://{}/stopped/bucket", fixture.path().display());
    let settings = Arc::new(Settings::with([("log.dirs", "/data")]).unwrap());
    actix::System::new().block_on(async {
        let bucket = Bucket::open(&url, None).unwrap();
        let run = |disk: &CrashDisk| {
            restore(&bucket, Arc::clone(&settings), Arc::new(disk.clone()), None)
        };
        let whole = CrashDisk::new();
        let total = run(&whole).await.unwrap().bytes;
        let calls = whole.calls();
        let expected = logs_on(&whole);
        let mut most_reused = 0;
        for step in 1..30 {
            let mut disk = CrashDisk::new();
            let survival = if step % 2 == 0 { Survival::Written } else { Survival::Random(step) };
            for call in [calls * step / 32, calls * step / 128] {
                disk.fault_at(disk.calls() + call, Fault::PowerLoss);
                assert!(run(&disk).await.is_err());
                disk = disk.restart(survival);
            }
            most_reused = most_reused.max(run(&disk).await.unwrap().reused_bytes);
            let found = logs_on(&disk.restart(Survival::Synced));
            assert!(found.keys().eq(expected.keys()), "step {step}: {:?}", found.keys());
            for (name, bytes) in &expected {
                assert!(found[name] == *bytes, "step {step}: {name} differs");
            }
        }
        // Even the latest crash may come before the last logs are written.
        assert!(most_reused > total * 3 / 4, "{most_reused} of {total} bytes were reused");
    });
}

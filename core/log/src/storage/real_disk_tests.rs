//! Tests of chunked writes, stored words, mounts and permissions.

use std::io::IoSlice;

use proptest::prelude::*;

use super::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_chunked_write_preserves_every_byte(
        start in 0..2 * WRITE_CHUNK as u64,
        lengths in prop::collection::vec(prop_oneof![0usize..100, 0..2 * WRITE_CHUNK], 1..8),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.open(&dir.path().join("f"), OpenMode::Create).unwrap();
        let parts: Vec<Vec<u8>> = lengths
            .iter()
            .enumerate()
            .map(|(part, length)| (0..*length).map(|at| ((at * 7 + part) % 251) as u8).collect())
            .collect();
        let slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
        file.write_at(&slices, start).unwrap();
        let want = parts.concat();
        let mut got = vec![0; want.len() + 1];
        prop_assert_eq!(file.read_at(&mut got, start).unwrap(), want.len());
        got.truncate(want.len());
        prop_assert!(got == want);
    }

    #[test]
    fn chunks_are_aligned_and_not_empty(
        position in 0..6 * WRITE_CHUNK as u64,
        length in 1..6 * WRITE_CHUNK,
    ) {
        let piece = chunk_len_at(position, length);
        prop_assert!((1..=length).contains(&piece));
        prop_assert!(piece < 2 * WRITE_CHUNK);
        prop_assert!(piece == length || (position as usize + piece).is_multiple_of(WRITE_CHUNK));
    }
}

#[test]
fn mount_points_are_read_from_the_systems_table() {
    let table = "# a comment\nUUID=1 / ext4 defaults 0 1\n/dev/sdb1 /mnt/two\\040words xfs rw 0 0\n\
                 tmpfs /tmp tmpfs rw 0 0\n/dev/sdc1 /later ext4 noauto,rw 0 0\n\
                 /swap none swap sw 0 0\n\n";
    let points: Vec<PathBuf> =
        mounts(table).filter(|it| it.is_expected).map(|it| it.point).collect();
    assert_eq!(points, [PathBuf::from("/"), PathBuf::from("/mnt/two words")]);
    // The root is always mounted, as is the file system of any existing directory.
    assert_eq!(RealDisk.awaits_mount(Path::new("/")), None);
}

#[test]
fn links_are_resolved_in_the_path_of_a_missing_directory() {
    let dir = tempfile::tempdir().unwrap();
    let real = dir.path().canonicalize().unwrap();
    std::os::unix::fs::symlink(&real, real.join("link")).unwrap();
    assert_eq!(RealDisk.real_path(&real.join("link/a/b")).unwrap(), real.join("a/b"));
    assert_eq!(RealDisk.real_path(&real.join("link")).unwrap().as_os_str(), real.as_os_str());
}

#[test]
fn a_mount_is_awaited_only_where_the_files_would_go() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    let [var, disk, alias] = ["var", "disk", "alias"].map(|name| root.join(name));
    fs::create_dir(&var).unwrap();
    fs::create_dir_all(disk.join("ottla")).unwrap();
    std::os::unix::fs::symlink(disk.join("ottla"), var.join("ottla")).unwrap();
    std::os::unix::fs::symlink(&disk, &alias).unwrap();
    let table = |points: &[&PathBuf]| {
        let lines = points.iter().map(|point| format!("/dev/sdb1 {} ext4 rw\n", point.display()));
        lines.collect::<Vec<_>>().concat()
    };
    // All of these have one device number, as bind mounts within a file system do.
    let (both, log_dir) = (table(&[&var, &disk]), var.join("ottla/new"));
    assert_eq!(missing_mount(&log_dir, &both, &both), None);
    assert_eq!(missing_mount(&log_dir, &both, &table(&[&var])), Some(disk.clone()));
    assert_eq!(missing_mount(&var.join("new"), &both, &table(&[&disk])), Some(var));
    let (linked, log_dir) = (table(&[&alias]), alias.join("new"));
    assert_eq!(missing_mount(&log_dir, &linked, &table(&[&disk])), None);
    assert_eq!(missing_mount(&log_dir, &linked, ""), Some(alias));
}

#[test]
fn written_words_are_stored_where_mapped_ones_are() {
    let content = |words: fn(File) -> Box<dyn MappedWords>| {
        let mut file = tempfile::tempfile().unwrap();
        file.set_len(40).unwrap();
        words(file.try_clone().unwrap()).store(2, 0x0102);
        let mut bytes = Vec::new();
        io::Read::read_to_end(&mut file, &mut bytes).unwrap();
        bytes
    };
    let written = content(|file| Box::new(WrittenWords { file, position: 8 }));
    assert_eq!(written.get(24..27), Some([2, 1, 0].as_slice()));
    assert_eq!(written, content(|file| Box::new(os::Mapping::new(&file, 8, 32).unwrap())));
}

fn mode_of(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o7777
}

fn make_dir(path: &Path, mode: u32) {
    fs::create_dir_all(path).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

#[test]
fn a_log_directory_is_closed_to_others_and_stays_open_to_its_group() {
    let root = tempfile::tempdir().unwrap();
    let [new, old] = ["new", "old"].map(|name| root.path().join(name));
    for name in ["lost+found", METADATA_LOG_DIR, "orders-0"] {
        make_dir(&old.join(name), 0o755);
    }
    fs::write(old.join("meta.properties"), "").unwrap();
    make_dir(&old, 0o2775);
    let before = mode_of(&old);
    for dir in [&new, &old] {
        crate::storage::create_dir_durably(&RealDisk, dir).unwrap();
    }
    assert_eq!((mode_of(&new) & 0o007, mode_of(&old)), (0, before - 0o005));
    RealDisk.open(&new.join("file"), OpenMode::Create).unwrap();
    assert_eq!(mode_of(&new.join("file")) & 0o007, 0);
}

#[test]
fn only_the_logs_are_closed_in_a_directory_that_others_use() {
    for (mode, other) in [(0o1777, "python-3"), (0o755, "postgresql")] {
        let root = tempfile::tempdir().unwrap();
        let [log, other] = ["orders-0", other].map(|name| root.path().join(name));
        make_dir(&log, 0o755);
        make_dir(&other, 0o755);
        make_dir(root.path(), mode);
        fs::write(log.join("00000000000000000000.log"), "").unwrap();
        RealDisk.close_to_others(root.path()).unwrap();
        assert_eq!([root.path(), &log, &other].map(mode_of), [mode, 0o750, 0o755]);
    }
}

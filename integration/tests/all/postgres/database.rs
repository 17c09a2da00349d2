//! A PostgreSQL server on loopback, in a temporary directory.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use ottla_integration::cluster::free_ports;
use ottla_integration::installed::{require, setup_dir};
use ottla_integration::{ChildProcess, poll_until, wait_for};
use rustix::process::{Signal, geteuid};
use tempfile::TempDir;

pub(super) const LIMIT: Duration = Duration::from_secs(180);

pub(crate) struct Database {
    server: Option<ChildProcess>,
    programs: PathBuf,
    dir: TempDir,
    pub(crate) port: u16,
}

/// PgBouncer in transaction mode. All its clients share one session of the server.
pub(super) struct Pooler {
    _process: ChildProcess,
    pub(super) port: u16,
}

impl Pooler {
    #[track_caller]
    pub(super) fn sql(&self, db: &Database, sql: &str) -> String {
        let arguments = ["-XqAt", "-p", &self.port.to_string(), "-c", sql];
        let output = db.client("psql").args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }
}

/// PostgreSQL refuses to run as root, which hands it to `nobody`.
fn owner() -> Option<u32> {
    geteuid().is_root().then_some(65_534)
}

impl Database {
    pub(crate) fn start() -> Self {
        let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let programs =
            versions.map(|it| it.path().join("bin")).filter(|it| it.join("initdb").exists());
        require("psql");
        Self::create(programs.max().expect("PostgreSQL is not installed: run .ci/setup"))
    }

    /// Starts PostgreSQL 18.
    pub(super) fn start_newest() -> Self {
        let programs = setup_dir().join("postgresql-18/bin");
        require(&programs.join("initdb").to_string_lossy());
        Self::create(programs)
    }

    fn without_data(programs: PathBuf) -> Self {
        // Root's own temporary directory may be closed to other users.
        let dir = owner().map_or_else(TempDir::new, |_| TempDir::new_in("/tmp")).unwrap();
        chown(dir.path(), owner(), owner()).unwrap();
        Self { server: None, programs, dir, port: free_ports(1)[0] }
    }

    fn create(programs: PathBuf) -> Self {
        let mut database = Self::without_data(programs);
        let options = "-D data -U postgres -A trust -N -E UTF8 --locale C".split(' ');
        let output = database.as_owner("initdb").args(options).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        // The formats of values are not the defaults, which the connectors must not rely on.
        let settings = "wal_level=logical\nfsync=off\nshared_buffers=32MB\nautovacuum=off\n\
                        timezone='Asia/Kolkata'\ndatestyle='SQL, DMY'\nbytea_output=escape\n";
        database.write("postgresql.conf", settings);
        database.restart();
        database
    }

    /// Starts a physical standby of this server.
    pub(super) fn standby(&self) -> Self {
        let mut standby = Self::without_data(self.programs.clone());
        let options = format!("-D data -RN -c fast -h 127.0.0.1 -U postgres -p {}", self.port);
        let output = standby.as_owner("pg_basebackup").args(options.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        standby.restart();
        standby
    }

    /// Starts PgBouncer in front of this server.
    pub(super) fn pooler(&self) -> Pooler {
        let port = free_ports(1)[0];
        let settings = format!(
            "[databases]\n* = host=127.0.0.1 port={} user=postgres\n[pgbouncer]\n\
             listen_addr=127.0.0.1\nlisten_port={port}\nunix_socket_dir=\nauth_type=any\n\
             pool_mode=transaction\ndefault_pool_size=1\n",
            self.port
        );
        let mut command = self.as_owner(require("pgbouncer"));
        command.arg(self.write("pgbouncer.ini", &settings));
        let log = self.dir().join("pgbouncer");
        let process = ChildProcess::start("pgbouncer", &mut command, &log).unwrap();
        wait_for("PgBouncer", LIMIT, || process.output().contains("process up").then_some(()));
        Pooler { _process: process, port }
    }

    fn as_owner(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.current_dir(self.dir()).env_clear();
        if let Some(id) = owner() {
            command.uid(id).gid(id);
        }
        command
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Writes a file into the data directory.
    pub(super) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir().join("data").join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        chown(&path, owner(), owner()).unwrap();
        path
    }

    /// Ends all of the server's processes at once, without a checkpoint, as a crash does.
    pub(super) fn kill(&mut self) {
        if let Some(mut server) = self.server.take() {
            server.signal(Signal::QUIT);
            server.wait_for_exit(LIMIT);
        }
    }

    pub(super) fn restart(&mut self) {
        self.kill();
        let mut command = self.as_owner("postgres");
        command.args(["-D", "data", "-h", "127.0.0.1", "-k", "", "-p", &self.port.to_string()]);
        let log = self.dir().join("log");
        fs::write(&log, "").unwrap();
        let server =
            self.server.insert(ChildProcess::start("postgres", &mut command, &log).unwrap());
        wait_for("PostgreSQL", LIMIT, || server.output().contains("ready to accept").then_some(()));
    }

    /// Takes or restores a disk snapshot of the directory `data`, and restarts the server.
    pub(super) fn copy_directory(&mut self, from: &str, to: &str) {
        self.kill();
        _ = fs::remove_dir_all(self.dir().join(to));
        assert!(self.as_owner("/bin/cp").args(["-a", from, to]).status().unwrap().success());
        self.restart();
    }

    pub(crate) fn client(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command
            .env_clear()
            .env("PGDATABASE", "postgres")
            .env("PGTZ", "UTC")
            .env("PGDATESTYLE", "ISO");
        command.args(["-h", "127.0.0.1", "-U", "postgres", "-p", &self.port.to_string()]);
        command
    }

    pub(super) fn try_sql(&self, sql: &str) -> Result<String, String> {
        let output = self.client("psql").args(["-XqAt", "-c", sql]).output().unwrap();
        let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Runs statements in a transaction that stays open until [`Self::end_transactions`].
    pub(super) fn hold(&self, sql: &str) -> ChildProcess {
        let mut psql = self.client("psql");
        psql.args(["-Xqc", &format!("{sql}; SELECT pg_sleep(3600)")]);
        let session = ChildProcess::start("psql", &mut psql, &self.dir().join("held")).unwrap();
        self.wait_for("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'", "1");
        session
    }

    pub(super) fn end_transactions(&self) {
        self.sql(
            "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'",
        );
    }

    /// Names a synchronous standby that never connects. Only [`Self::commit_slowly`] waits for it.
    pub(super) fn with_absent_standby(mut self) -> Self {
        self.sql("ALTER SYSTEM SET synchronous_commit = local");
        self.sql("ALTER SYSTEM SET synchronous_standby_names = 'absent'");
        self.restart();
        self
    }

    /// Commits statements, which stay invisible until the source has passed them or waits for them.
    pub(super) fn commit_slowly(&self, sql: &str) {
        let mut psql = self.client("psql");
        psql.args(["-Xqc", &format!("SET synchronous_commit = on; {sql}")]);
        let _session = ChildProcess::start("psql", &mut psql, &self.dir().join("slow")).unwrap();
        let waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        self.wait_for(&format!("SELECT count(*) {waiting}"), "1");
        let commit = self.sql("SELECT pg_current_wal_flush_lsn()");
        let has_arrived = format!(
            "SELECT write_lsn >= '{commit}' OR EXISTS (SELECT FROM pg_stat_activity
                WHERE application_name = 'ottla' AND query LIKE '%virtualtransaction%')
             FROM pg_stat_replication"
        );
        self.wait_for(&has_arrived, "t");
        self.sql(&format!("SELECT pg_cancel_backend(pid) {waiting}"));
        self.wait_for(&format!("SELECT count(*) {waiting}"), "0");
    }

    /// Runs statements in one transaction.
    #[track_caller]
    pub(crate) fn sql(&self, sql: &str) -> String {
        self.try_sql(sql).unwrap()
    }

    #[track_caller]
    pub(crate) fn wait_for(&self, sql: &str, expected: &str) {
        let mut last = Err(String::new());
        eventually(|| {
            last = self.try_sql(sql);
            last.as_deref() == Ok(expected)
        });
        assert_eq!(last.as_deref(), Ok(expected), "{sql}");
    }
}

/// Waits for a condition whose check starts a process, and so should not run in a tight loop.
pub(super) fn eventually(mut check: impl FnMut() -> bool) {
    poll_until(LIMIT, || {
        check().then_some(()).or_else(|| poll_until(Duration::from_millis(250), || None))
    });
}

impl Drop for Database {
    fn drop(&mut self) {
        self.kill();
    }
}

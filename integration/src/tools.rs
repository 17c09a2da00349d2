//! Fetches the clients the tests use, each through its own package manager, into the target
//! directory.
//!
//! Nothing is fetched twice: the clients of each language have a stamp file that holds the manifest
//! they were built from, and a file lock serializes concurrent runs. If a language runtime is
//! missing, the test is skipped with one line that says what to install; under `CI=true` it fails
//! instead.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::binary::{target_dir, workspace_dir};

/// Why a client or tool that a test needs is unavailable. It displays as a hint on what to install.
#[derive(Clone, Debug)]
pub enum Missing {
    /// A program is not installed: its name and the Debian package that provides it.
    Program(&'static str, &'static str),
    /// The package manager failed: its command and its output.
    Fetch(String, String),
    /// The kernel does not let this user mount in a namespace.
    UserNamespaces,
}

impl std::fmt::Display for Missing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Program(name, package) => {
                write!(f, "{name} is not installed: apt-get install {package}")
            }
            Self::Fetch(command, text) => write!(f, "`{command}` failed: {text}"),
            Self::UserNamespaces => f.write_str("this user may not mount in a user namespace"),
        }
    }
}

impl std::error::Error for Missing {}

/// The Java clients and tools: jars from Maven and our compiled programs.
#[derive(Clone, Debug)]
pub struct Java {
    libs: PathBuf,
    classes: PathBuf,
}

impl Java {
    /// Fetches the jars and compiles `integration/clients/java`, once.
    pub fn fetch() -> Result<&'static Self, Missing> {
        static KIT: OnceLock<Result<Java, Missing>> = OnceLock::new();
        KIT.get_or_init(java).as_ref().map_err(Clone::clone)
    }

    /// A `java` command with quiet logging; the caller adds the class path and main class.
    pub fn command(&self) -> Command {
        let mut command = Command::new("java");
        let log4j = sources().join("java/log4j2.yaml");
        command.arg(format!("-Dlog4j2.configurationFile={}", log4j.display()));
        command.args(["-XX:TieredStopAtLevel=1", "-Xshare:auto"]);
        command
    }

    /// The class path: our compiled classes and all jars.
    pub fn class_path(&self) -> String {
        format!("{}:{}/*", self.classes.display(), self.libs.display())
    }

    /// The paths of all jars.
    pub fn jars(&self) -> Vec<PathBuf> {
        files(&self.libs)
    }

    /// A command that runs one of our programs.
    pub fn program(&self, class: &str) -> Command {
        let mut command = self.command();
        command.args(["-Xmx384M", "-XX:+UseSerialGC", "-cp"]).arg(self.class_path()).arg(class);
        command
    }
}

/// The Python clients in a virtual environment.
#[derive(Clone, Debug)]
pub struct Python {
    python: PathBuf,
}

impl Python {
    /// Creates the virtual environment, once.
    pub fn fetch() -> Result<&'static Self, Missing> {
        static KIT: OnceLock<Result<Python, Missing>> = OnceLock::new();
        KIT.get_or_init(python).as_ref().map_err(Clone::clone)
    }

    /// A command that runs one of the programs in `integration/clients/python`.
    pub fn program(&self, file: &str) -> Command {
        let mut command = Command::new(&self.python);
        command.arg("-u").arg(sources().join("python").join(file));
        command.env("PYTHONDONTWRITEBYTECODE", "1");
        command
    }
}

/// The Node clients.
#[derive(Clone, Debug)]
pub struct Node {
    modules: PathBuf,
}

impl Node {
    /// Installs the packages of the lock file, once.
    pub fn fetch() -> Result<&'static Self, Missing> {
        static KIT: OnceLock<Result<Node, Missing>> = OnceLock::new();
        KIT.get_or_init(node).as_ref().map_err(Clone::clone)
    }

    /// A command that runs one of the programs in `integration/clients/node`.
    pub fn program(&self, file: &str) -> Command {
        let mut command = Command::new("node");
        command.arg("--no-warnings").arg(self.modules.join(file));
        command
    }
}

/// The Go clients, in one program.
#[derive(Clone, Debug)]
pub struct Go {
    program: PathBuf,
}

impl Go {
    /// Fetches the modules and builds `integration/clients/go`, once.
    pub fn fetch() -> Result<&'static Self, Missing> {
        static KIT: OnceLock<Result<Go, Missing>> = OnceLock::new();
        KIT.get_or_init(go).as_ref().map_err(Clone::clone)
    }

    /// A command that runs our program with one of the client libraries.
    pub fn client(&self, library: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.arg(library);
        command
    }
}

/// A command that runs the Go tests in `integration/clients/go/groups`, which also drive Java and
/// librdkafka.
pub fn group_scenarios() -> Result<Command, Missing> {
    let mut command = Command::new(go_program("go-groups", "go/groups", &["test", "-c"])?);
    let java = Java::fetch()?.program("Members");
    let librdkafka = Python::fetch()?.program("members.py");
    for (flag, server) in [("-java", java), ("-librdkafka", librdkafka)] {
        let words = std::iter::once(server.get_program()).chain(server.get_args());
        let words: serde_json::Value = words.map(|word| word.to_string_lossy()).collect();
        command.arg(flag).arg(words.to_string());
    }
    Ok(command)
}

/// A command that runs `class` of `integration/clients/old` with the jars of an old Kafka release.
pub fn old_java(release: &str, class: &str) -> Result<Command, Missing> {
    require("javac", "-version", "openjdk-17-jdk-headless")?;
    require("mvn", "-version", "maven")?;
    let from = sources().join("old");
    let all = files(&from);
    let inputs: Vec<&Path> = all.iter().map(PathBuf::as_path).collect();
    let dir = kit(&format!("java-{release}"), &inputs, |dir| {
        fs::copy(from.join("pom.xml"), dir.join("pom.xml")).map_err(|e| io("copy the pom", &e))?;
        let mut mvn = Command::new("mvn");
        mvn.args(["-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=libs"]);
        run(mvn.arg(format!("-Dkafka.version={release}")).current_dir(dir))?;
        let mut javac = Command::new("javac");
        javac.args(["-nowarn", "-cp", "libs/*", "-d", ".", "-sourcepath"]).arg(&from);
        run(javac.arg(from.join(format!("{class}.java"))).current_dir(dir))
    })?;
    let mut command = Command::new("java");
    command.args(["-XX:TieredStopAtLevel=1", "-Xmx256M", "-XX:+UseSerialGC", "-cp"]);
    command.arg(format!("{0}:{0}/libs/*", dir.display())).arg(class);
    Ok(command)
}

/// Fetches the jars of a Kafka release that runs with ZooKeeper, and returns their directory.
pub(crate) fn old_kafka_jars(kafka: &str, scala: &str) -> Result<PathBuf, Missing> {
    let versions = [format!("-Dkafka.version={kafka}"), format!("-Dscala.version={scala}")];
    maven_jars(&format!("kafka-{kafka}"), "old-kafka/pom.xml", &versions)
}

/// Fetches the dependencies of a pom into the kit `name`, and returns their directory.
pub(crate) fn maven_jars(name: &str, pom: &str, options: &[String]) -> Result<PathBuf, Missing> {
    require("java", "-version", "openjdk-17-jdk-headless")?;
    require("mvn", "-version", "maven")?;
    let pom = sources().join(pom);
    let dir = kit(name, &[&pom], |dir| {
        fs::copy(&pom, dir.join("pom.xml")).map_err(|e| io("copy the pom", &e))?;
        let mut mvn = Command::new("mvn");
        mvn.args(["-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=libs"]);
        run(mvn.args(options).current_dir(dir))
    })?;
    Ok(dir.join("libs"))
}

/// A command that runs a Python program of `integration/clients/old`. These have an environment of
/// their own, because PyKafka needs an old kazoo.
pub fn old_python(file: &str) -> Result<Command, Missing> {
    require("python3", "--version", "python3-venv python3-pip")?;
    let requirements = sources().join("old/requirements.txt");
    let dir = kit("python-old", &[&requirements], |dir| {
        run(Command::new("python3").args(["-m", "venv"]).arg(dir.join("venv")))?;
        let mut pip = Command::new(dir.join("venv/bin/python"));
        pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"]);
        run(pip.arg("-r").arg(&requirements))
    })?;
    let mut command = Command::new(dir.join("venv/bin/python"));
    command.arg("-u").arg(sources().join("old").join(file)).env("PYTHONDONTWRITEBYTECODE", "1");
    Ok(command)
}

/// A command that runs one of the console's test scripts, which drive the system's Chromium.
pub fn browser_script(file: &str) -> Result<Command, Missing> {
    require("chromium", "--version", "chromium")?;
    let from = workspace_dir().join("services/http/console");
    let mut all = files(&from.join("test"));
    all.extend(["package.json", "package-lock.json"].map(|name| from.join(name)));
    let mut command = Command::new("node");
    // The optional packages are the native programs of the bundler and the linters.
    command.arg(npm_kit("browser", &all, &["--omit=optional"])?.join(file));
    Ok(command)
}

/// A command that runs Apache Avro's compatibility check on a file of schema pairs.
pub fn avro_checker() -> Result<Command, Missing> {
    let jars = maven_jars("avro", "avro/pom.xml", &[])?;
    let mut command = Command::new("java");
    command.args(["-XX:TieredStopAtLevel=1", "-cp"]).arg(jars.join("*"));
    command.arg(sources().join("avro/Checker.java"));
    Ok(command)
}

/// A command that runs the examples of a guide page. The caller adds the binary and the page.
pub fn page_runner() -> Result<Command, Missing> {
    let programs = [
        ("curl", "curl"),
        ("jq", "jq"),
        ("kcat", "kcat"),
        ("pgrep", "procps"),
        ("psql", "postgresql"),
        ("ss", "iproute2"),
    ];
    for (program, package) in programs {
        require(program, "-V", package)?;
    }
    let namespaces = ["--map-root-user", "--net", "--pid", "--fork", "--mount-proc", "true"];
    run(Command::new("unshare").args(namespaces)).map_err(|_| Missing::UserNamespaces)?;
    let mut command = Command::new(&Python::fetch()?.python);
    command.arg(workspace_dir().join("integration/scripts/run-page"));
    command.env("CLASSPATH", Java::fetch()?.libs.join("*"));
    Ok(command)
}

/// kcat, from the system's packages.
pub fn kcat() -> Result<Command, Missing> {
    static FOUND: OnceLock<Result<(), Missing>> = OnceLock::new();
    FOUND.get_or_init(|| require("kcat", "-V", "kcat")).clone()?;
    Ok(Command::new("kcat"))
}

/// nginx, from the system's packages. It is not on the path of ordinary users.
pub fn nginx() -> Result<Command, Missing> {
    require("/usr/sbin/nginx", "-v", "nginx-light")?;
    Ok(Command::new("/usr/sbin/nginx"))
}

/// Checks for what gives a test a network of its own.
pub fn require_network_namespace() -> Result<(), Missing> {
    require("ip", "-V", "iproute2")?;
    run(Command::new("unshare").args(["--map-root-user", "--net", "--mount", "true"]))
        .map_err(|_| Missing::UserNamespaces)
}

/// Checks for Helm, and for what runs a chart's pods as processes.
pub fn require_helm() -> Result<(), Missing> {
    require_network_namespace()?;
    require("openssl", "version", "openssl")?;
    run(Command::new("helm").arg("version"))
}

/// The script that serves S3 on loopback with SeaweedFS.
pub fn seaweedfs() -> Result<Command, Missing> {
    require("curl", "--version", "curl")?;
    require("openssl", "version", "openssl")?;
    let home = std::env::var("OTTLA_TEST_SEAWEEDFS").unwrap_or_else(|_| "/opt/seaweedfs".into());
    let weed = PathBuf::from(&home).join("bin/weed");
    if !weed.exists() {
        let hint =
            format!("install it with `micromamba create -p {home} -c conda-forge seaweedfs`");
        return Err(Missing::Fetch(weed.display().to_string(), hint));
    }
    Ok(Command::new(workspace_dir().join("integration/scripts/seaweed")))
}

/// Prometheus's `promtool`, from the system's packages.
pub fn promtool() -> Result<Command, Missing> {
    require("promtool", "--version", "prometheus")?;
    Ok(Command::new("promtool"))
}

/// Returns the fetched client or tool. If it is missing, prints what to install and returns `None`,
/// so that the test can skip itself.
///
/// # Panics
/// Under `CI=true`, where every client must be available.
#[track_caller]
pub fn or_skip<T>(kit: Result<T, Missing>) -> Option<T> {
    match kit {
        Ok(kit) => Some(kit),
        Err(missing) if std::env::var("CI").is_ok_and(|value| value == "true") => {
            panic!("{missing}")
        }
        Err(missing) => {
            // Bypass the test's output capture, so the line is also visible when the test passes.
            let _ = writeln!(std::io::stderr().lock(), "skipped: {missing}");
            None
        }
    }
}

/// Skips a test that needs a terminal, like [`or_skip`].
pub fn skip_without_script() {
    or_skip::<()>(Err(Missing::Program("script", "bsdutils")));
}

pub(crate) fn sources() -> PathBuf {
    workspace_dir().join("integration/clients")
}

fn java() -> Result<Java, Missing> {
    require("java", "-version", "openjdk-17-jdk-headless")?;
    require("javac", "-version", "openjdk-17-jdk-headless")?;
    require("mvn", "-version", "maven")?;
    let from = sources().join("java");
    let libs = kit("java-libs", &[&from.join("pom.xml")], |dir| {
        fs::copy(from.join("pom.xml"), dir.join("pom.xml")).map_err(|e| io("copy the pom", &e))?;
        let mut mvn = Command::new("mvn");
        mvn.args(["-q", "-B", "-f"]).arg(dir.join("pom.xml"));
        mvn.arg("dependency:copy-dependencies");
        mvn.arg(format!("-DoutputDirectory={}", dir.join("libs").display()));
        run(mvn.current_dir(dir))
    })?
    .join("libs");
    let programs = files(&from.join("src"));
    let inputs: Vec<&Path> = programs.iter().map(PathBuf::as_path).collect();
    let classes = kit("java-classes", &inputs, |dir| {
        let mut javac = Command::new("javac");
        javac.args(["-nowarn", "-cp"]).arg(format!("{}/*", libs.display()));
        run(javac.arg("-d").arg(dir).args(&programs))
    })?;
    Ok(Java { libs, classes })
}

fn python() -> Result<Python, Missing> {
    require("python3", "--version", "python3-venv python3-pip")?;
    let requirements = sources().join("python/requirements.txt");
    let dir = kit("python", &[&requirements], |dir| {
        run(Command::new("python3").args(["-m", "venv"]).arg(dir.join("venv")))?;
        let mut pip = Command::new(dir.join("venv/bin/python"));
        pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"]);
        run(pip.args(["--only-binary", ":all:", "-r"]).arg(&requirements))
    })?;
    Ok(Python { python: dir.join("venv/bin/python") })
}

fn node() -> Result<Node, Missing> {
    Ok(Node { modules: npm_kit("node", &files(&sources().join("node")), &[])? })
}

/// Copies the files of an npm package into the kit `name`, and installs its dependencies.
fn npm_kit(name: &str, all: &[PathBuf], options: &[&str]) -> Result<PathBuf, Missing> {
    require("node", "--version", "nodejs")?;
    require("npm", "--version", "npm")?;
    let inputs: Vec<&Path> = all.iter().map(PathBuf::as_path).collect();
    kit(name, &inputs, |dir| {
        for file in all {
            let name = file.file_name().unwrap_or_default();
            fs::copy(file, dir.join(name)).map_err(|e| io("copy", &e))?;
        }
        let mut npm = Command::new("npm");
        npm.args(["ci", "--silent", "--no-fund", "--no-audit", "--ignore-scripts"]);
        run(npm.args(options).current_dir(dir))
    })
}

fn go() -> Result<Go, Missing> {
    Ok(Go { program: go_program("go", "go", &["build"])? })
}

/// Compiles a package into the kit `name` with a subcommand of `go`, and returns the program.
fn go_program(name: &str, package: &str, subcommand: &[&str]) -> Result<PathBuf, Missing> {
    require("go", "version", "golang")?;
    let from = sources().join(package);
    let mut all = files(&from);
    all.push(sources().join("go/go.mod"));
    let inputs: Vec<&Path> = all.iter().map(PathBuf::as_path).collect();
    let dir = kit(name, &inputs, |dir| {
        let mut build = Command::new("go");
        // Use the installed toolchain, whatever version the modules request.
        build.env("GOTOOLCHAIN", "local").args(subcommand).args([
            "-mod=readonly",
            "-trimpath",
            "-o",
        ]);
        run(build.arg(dir.join("clients")).arg(".").current_dir(&from))
    })?;
    Ok(dir.join("clients"))
}

/// Returns the directory of the client installation `name`. Calls `fill` to rebuild the directory
/// unless the contents of the `inputs` files match the stamp file saved by the last build.
fn kit(
    name: &str,
    inputs: &[&Path],
    fill: impl FnOnce(&Path) -> Result<(), Missing>,
) -> Result<PathBuf, Missing> {
    let root = target_dir().join("integration-tools");
    fs::create_dir_all(&root).map_err(|e| io("make the tools directory", &e))?;
    let lock = File::create(root.join(format!("{name}.lock"))).map_err(|e| io("lock", &e))?;
    lock.lock().map_err(|e| io("lock", &e))?;
    let dir = root.join(name);
    let stamp = root.join(format!("{name}.stamp"));
    let wanted: Vec<u8> =
        inputs.iter().flat_map(|file| fs::read(file).unwrap_or_default()).collect();
    if dir.exists() && fs::read(&stamp).is_ok_and(|found| found == wanted) {
        return Ok(dir);
    }
    let _ = fs::remove_file(&stamp);
    if dir.exists() {
        fs::remove_dir_all(&dir).map_err(|e| io("clear", &e))?;
    }
    fs::create_dir_all(&dir).map_err(|e| io("make", &e))?;
    fill(&dir)?;
    fs::write(&stamp, wanted).map_err(|e| io("stamp", &e))?;
    Ok(dir)
}

/// The regular files in `dir`, sorted by name.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut found: Vec<PathBuf> = entries.map(|e| e.path()).filter(|p| p.is_file()).collect();
    found.sort();
    found
}

pub(crate) fn require(
    program: &'static str,
    flag: &str,
    package: &'static str,
) -> Result<(), Missing> {
    match Command::new(program).arg(flag).output() {
        Ok(_) => Ok(()),
        Err(_) => Err(Missing::Program(program, package)),
    }
}

fn run(command: &mut Command) -> Result<(), Missing> {
    let output = command.output().map_err(|e| io(&format!("{command:?}"), &e))?;
    if output.status.success() {
        return Ok(());
    }
    let mut text = String::from_utf8_lossy(&output.stderr).into_owned();
    text.push_str(&String::from_utf8_lossy(&output.stdout));
    Err(Missing::Fetch(format!("{command:?}"), text))
}

fn io(what: &str, error: &std::io::Error) -> Missing {
    Missing::Fetch(what.to_owned(), error.to_string())
}

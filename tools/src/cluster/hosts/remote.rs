//! The shell scripts that inspect, install, start and stop a node, and the ssh call that runs them.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use super::Outcome;
use super::file::Host;
use crate::kit::{ParsedArgs, Stop};
use crate::secure::Secrets;

/// Options that keep ssh from prompting or waiting long.
const SSH_OPTIONS: [&str; 4] = ["-o", "BatchMode=yes", "-o", "ConnectTimeout=10"];

/// Defines `running`, which succeeds if `ottla.pid` names this installation's node. Process ids are
/// reused, above all after a reboot, so it also checks the working directory and the command line.
const RUNNING: &str = r#"running() {
  pid=$(cat ottla.pid 2>/dev/null) && [ "$(readlink "/proc/$pid/cwd")" = "$(pwd -P)" ] &&
  tr '\0' ' ' 2>/dev/null < "/proc/$pid/cmdline" | grep -q '^\./ottla start '
}"#;

/// Quotes `text` as a single shell word.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Quotes a directory name. A leading `~` is the remote user's home directory.
fn quoted_directory(path: &str) -> String {
    match path.trim_end_matches('/').strip_prefix('~') {
        Some(rest) if rest.is_empty() || rest.starts_with('/') => {
            format!("\"$HOME\"{}", quoted(rest))
        }
        _ if path.starts_with('/') => quoted(path),
        _ => quoted(&format!("./{path}")),
    }
}

/// The binary to install.
pub(super) struct Binary {
    bytes: Vec<u8>,
    /// The SHA-256 hash in hexadecimal, if this machine has `sha256sum`.
    hash: Option<String>,
    /// Whether this is the running program, whose architecture is therefore known.
    is_own: bool,
}

impl Binary {
    pub(super) fn of(given: &ParsedArgs) -> Result<Self, Stop> {
        let chosen = given.value("binary")?.map(PathBuf::from);
        let is_own = chosen.is_none();
        if is_own && !cfg!(target_os = "linux") {
            return Err(Stop::error(
                "the hosts must run Linux: name a Linux build of ottla with --binary",
            ));
        }
        let path = chosen.map_or_else(std::env::current_exe, Ok).map_err(Stop::error)?;
        let bytes = std::fs::read(&path)
            .map_err(|error| Stop::error(format!("cannot read {}: {error}", path.display())))?;
        let hash = call(&mut Command::new("sha256sum"), &bytes).ok();
        let hash = hash.and_then(|text| text.split_whitespace().next().map(str::to_owned));
        Ok(Self { bytes, hash, is_own })
    }
}

/// What is installed on a host.
#[derive(Debug, Default)]
pub(super) struct Installation {
    pub(super) is_running: bool,
    /// The contents of `server.properties`; empty if there is none.
    pub(super) properties: String,
    /// The contents of `ca.crt`; empty if there is none.
    pub(super) ca_certificate: String,
    architecture: String,
    /// The SHA-256 hash of the binary; `None` without a binary, and empty without `sha256sum`.
    hash: Option<String>,
}

/// Runs `command` with `input` on stdin. Returns its stdout, or an error message.
fn call(command: &mut Command, input: &[u8]) -> Outcome {
    let program = command.get_program().display().to_string();
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| format!("cannot run {program}: {error}"))?;
    if let Some(mut stdin) = child.stdin.take() {
        // Ignore a failed write: if the script exits without reading stdin, its exit status and
        // stderr, collected below, say why.
        _ = stdin.write_all(input);
    }
    let Output { status, stdout, stderr } =
        child.wait_with_output().map_err(|error| error.to_string())?;
    if status.success() {
        return Ok(String::from_utf8_lossy(&stdout).trim().to_owned());
    }
    let error = String::from_utf8_lossy(&stderr).trim().to_owned();
    Err(if error.is_empty() { format!("{program} failed with {status}") } else { error })
}

/// The command that reaches the hosts, and the installation directory on them.
pub(super) struct Remote {
    ssh: Vec<String>,
    directory: String,
}

impl Remote {
    pub(super) fn of(given: &ParsedArgs) -> Result<Self, Stop> {
        let ssh = given.value("ssh")?.unwrap_or("ssh");
        let mut ssh: Vec<String> = ssh.split_whitespace().map(str::to_owned).collect();
        if ssh == ["ssh"] {
            ssh.extend(SSH_OPTIONS.map(str::to_owned));
        }
        let directory = given.value("directory")?.unwrap_or("ottla").to_owned();
        Ok(Self { ssh, directory })
    }

    /// Runs a script on the host, with `$dir` set to the installation directory.
    fn run(&self, host: &Host, script: &str, input: &[u8]) -> Outcome {
        let Some((program, options)) = self.ssh.split_first() else {
            return Err("--ssh needs a command".to_owned());
        };
        // Nodes that share a machine get numbered directories. An installed node keeps its
        // directory when lines for that machine are added or removed.
        let Host { id, shares_machine, .. } = host;
        let script = format!(
            "dir={}\n\
             if [ -f \"$dir-{id}/server.properties\" ] || {{ {shares_machine} &&\n\
             ! grep -qsx 'node.id={id}' \"$dir/server.properties\"; }}; then dir=$dir-{id}; fi\n\
             {RUNNING}\n{script}",
            quoted_directory(&self.directory)
        );
        call(Command::new(program).args(options).arg(&host.name).arg(script), input)
    }

    pub(super) fn inspect(&self, host: &Host) -> Result<Installation, String> {
        let script = r#"echo "architecture $(uname -m)"
            [ -d "$dir" ] || exit 0
            cd "$dir" || exit 1
            if running; then echo 'running yes'; fi
            if [ -f ottla ]; then echo "binary $(sha256sum ottla 2>/dev/null)."; fi
            if [ -f ca.crt ]; then sed 's/^/ca /' ca.crt; fi
            if [ -f server.properties ]; then sed 's/^/property /' server.properties; fi"#;
        let mut found = Installation::default();
        // Each line has a label, so that output of the remote shell's profile is ignored.
        for line in self.run(host, script, &[])?.lines() {
            match line.split_once(' ') {
                Some(("architecture", name)) => {
                    found.architecture = name.replace("arm64", "aarch64")
                }
                Some(("running", _)) => found.is_running = true,
                Some(("binary", sum)) => {
                    found.hash = Some(sum.chars().take_while(char::is_ascii_hexdigit).collect());
                }
                Some(("property", text)) => found.properties += &format!("{text}\n"),
                Some(("ca", text)) => found.ca_certificate += &format!("{text}\n"),
                _ => {}
            }
        }
        Ok(found)
    }

    /// Uploads the binary, unless it is already there. Returns whether it did. A running node is
    /// not affected.
    pub(super) fn install(
        &self,
        host: &Host,
        found: &Installation,
        binary: &Binary,
    ) -> Result<bool, String> {
        if binary.hash.is_some() && found.hash == binary.hash {
            return Ok(false);
        }
        let (here, there) = (std::env::consts::ARCH, &found.architecture);
        if binary.is_own && there != here {
            // Keep a binary that the operator has put there.
            return found.hash.as_ref().map(|_| false).ok_or_else(|| {
                format!(
                    "the host's architecture is {there}, but this binary is built for {here}: \
                     pass a {there} binary with --binary, or copy one to {}/ottla on the host",
                    self.directory
                )
            });
        }
        let script = format!(
            r#"mkdir -p "$dir" && cd "$dir" && cat > ottla.new && chmod 755 ottla.new || exit 1
            if [ $(wc -c < ottla.new) -eq {} ] && ./ottla.new version > /dev/null; then
              mv ottla.new ottla
            else
              rm -f ottla.new; echo 'the uploaded binary does not run' >&2; exit 1
            fi"#,
            binary.bytes.len()
        );
        self.run(host, &script, &binary.bytes).map(|_| true)
    }

    /// Replaces `server.properties`, provided that the installed binary accepts the new file. A
    /// node of a secure cluster first gets a new certificate.
    pub(super) fn configure(
        &self,
        host: &Host,
        properties: &str,
        secrets: Option<&Secrets>,
    ) -> Result<(), String> {
        let files = secrets.map(|secrets| secrets.node_files(host.address())).transpose();
        let files = files.map_err(|stop| stop.reason().unwrap_or_default().to_owned())?;
        for (name, contents) in files.into_iter().flatten() {
            let script = format!(
                r#"cd "$dir" && umask 077 && cat > {name}.new &&
                [ $(wc -c < {name}.new) -eq {} ] && mv {name}.new {name}"#,
                contents.len()
            );
            self.run(host, &script, contents.as_bytes())?;
        }
        let script = r#"cd "$dir" && cat > server.properties.new || exit 1
            ./ottla config server.properties.new > /dev/null ||
              { rm server.properties.new; exit 1; }
            mv server.properties.new server.properties"#;
        self.run(host, script, properties.as_bytes()).map(drop)
    }

    /// Fails with the objections of the installed binary's dry run. A running node is not affected.
    pub(super) fn check_start(&self, host: &Host) -> Result<(), String> {
        let script = r#"cd "$dir" || exit 1
            said=$(./ottla start server.properties --dry-run) && exit 0
            printf '%s\n' "$said" | grep '^refused: ' >&2; exit 1"#;
        self.run(host, script, &[]).map(drop).map_err(|why| {
            format!("not stopped, because `ottla start --dry-run` objects there: {why}")
        })
    }

    pub(super) fn start(&self, host: &Host) -> Outcome {
        let script = r#"cd "$dir" || exit 1
            if running; then echo 'runs already'; exit 0; fi
            nohup ./ottla start server.properties >> ottla.log 2>&1 < /dev/null &
            echo $! > ottla.pid; sleep 1
            kill -0 $! 2>/dev/null || { tail -n 1 ottla.log >&2; exit 1; }
            echo started"#;
        self.run(host, script, &[])
    }

    pub(super) fn stop(&self, host: &Host) -> Outcome {
        // A process loses its command line before it has closed its sockets and released its
        // locks, so wait until it is gone or a zombie.
        let script = r#"cd "$dir" 2>/dev/null && running || { echo 'does not run'; exit 0; }
            kill "$pid" || exit 1
            tenths=0
            while running || grep -qs '^State:.[^Z]' "/proc/$pid"/task/*/status; do
              tenths=$((tenths + 1))
              [ $tenths -le 3000 ] || { echo "process $pid still runs after 300 s" >&2; exit 1; }
              sleep 0.1
            done
            rm -f ottla.pid; echo stopped"#;
        self.run(host, script, &[])
    }

    pub(super) fn status(&self, host: &Host) -> Outcome {
        let script = r#"if cd "$dir" 2>/dev/null && running; then echo runs
            else echo 'does not run'; fi"#;
        self.run(host, script, &[])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shell_expands_only_a_leading_tilde() {
        for (path, expanded) in [
            ("~/a b", "/home/u/a b"),
            ("~", "/home/u"),
            ("/x/$y'", "/x/$y'"),
            ("-p", "./-p"),
            ("a/~", "./a/~"),
        ] {
            let script = format!("printf %s {}", quoted_directory(path));
            let printed =
                call(Command::new("sh").env("HOME", "/home/u").args(["-c", &script]), &[]);
            assert_eq!(printed.as_deref(), Ok(expanded));
        }
    }
}

//! The hosts file: one ssh destination per line, followed by settings.

use std::fmt;

/// The broker port, unless the host's line overrides it. The controller uses the next one.
const PORT: u16 = 9092;

/// One entry of the hosts file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Host {
    /// The node id: the line's `node.id`, or else one more than that of the previous entry.
    pub(super) id: i32,
    /// The ssh destination.
    pub(super) name: String,
    pub(super) port: u16,
    /// Whether other entries use the same machine. If so, the directory name includes the node id.
    pub(super) shares_machine: bool,
    pub(super) settings: Vec<(String, String)>,
}

impl Host {
    /// Returns the host name without the user.
    pub(super) fn address(&self) -> &str {
        self.name.rsplit('@').next().unwrap_or_default()
    }

    /// The value of a setting on the host's line.
    pub(super) fn setting(&self, key: &str) -> Option<&str> {
        self.settings.iter().rfind(|(other, _)| other == key).map(|(_, value)| value.as_str())
    }

    pub(super) fn is_broker(&self) -> bool {
        self.setting("process.roles").is_none_or(|roles| roles.contains("broker"))
    }

    fn set(&mut self, word: &str) -> Result<(), String> {
        match word.split_once('=') {
            Some(("port", value)) => {
                let port = value.parse().ok().filter(|port| (1..u16::MAX).contains(port));
                self.port = port.ok_or_else(|| format!("{value} is not a port"))?;
            }
            Some(("node.id", value)) => {
                let id = value.parse().ok().filter(|id| (0..i32::MAX).contains(id));
                self.id = id.ok_or_else(|| format!("{value} is not a node id"))?;
            }
            Some((key, value)) => self.settings.push((key.to_owned(), value.to_owned())),
            None => return Err(format!("expected key=value after the host, found {word}")),
        }
        Ok(())
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.id, self.name)
    }
}

/// Parses the hosts file, skipping blank and comment-only lines.
pub(super) fn parse(text: &str) -> Result<Vec<Host>, String> {
    let mut hosts: Vec<Host> = Vec::new();
    for (line, content) in (1..).zip(text.lines()) {
        let mut words = content.split('#').next().unwrap_or_default().split_whitespace();
        let Some(name) = words.next() else { continue };
        // ssh would take such a name for an option.
        if name.starts_with('-') {
            return Err(format!("line {line}: {name} is not a host; give ssh options with --ssh"));
        }
        let mut host = Host {
            id: hosts.last().map_or(1, |last| last.id.saturating_add(1)),
            name: name.to_owned(),
            port: PORT,
            shares_machine: false,
            settings: Vec::new(),
        };
        words.try_for_each(|word| host.set(word)).map_err(|why| format!("line {line}: {why}"))?;
        for other in &mut hosts {
            if other.id == host.id {
                return Err(format!(
                    "line {line}: {} already has the node id {}",
                    other.name, host.id
                ));
            }
            if other.name == host.name {
                other.shares_machine = true;
                host.shares_machine = true;
            }
        }
        hosts.push(host);
    }
    match hosts.is_empty() {
        true => Err("the file lists no hosts".to_owned()),
        false => Ok(hosts),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_lists_hosts_and_their_overrides() {
        let text = "# four\nalpha\n\nroot@beta port=9192 log.dirs=/data # large\nc node.id=7\n c\n";
        let hosts = parse(text).unwrap();
        assert_eq!(hosts.iter().map(|host| host.id).collect::<Vec<_>>(), [1, 2, 7, 8]);
        assert_eq!((hosts[1].address(), hosts[1].port), ("beta", 9192));
        assert_eq!(hosts[1].setting("log.dirs"), Some("/data"));
        assert!(hosts[2].shares_machine && hosts[3].shares_machine && !hosts[0].shares_machine);
        for wrong in ["", "# none", "a b", "a port=x", "-V", "a\nb node.id=1", "a node.id=-1"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}

//! Parses the commands of `zookeeper-shell`.

use ottla_bridge::{Acl, CreateMode};

/// Every command with its arguments, for `help` and for usage errors.
pub(super) const USAGES: [&str; 13] = [
    "addauth scheme auth",
    "create [-s] [-e] [-c] path [data] [acl]",
    "delete [-v version] path",
    "deleteall path",
    "get [-s] path",
    "getAcl [-s] path",
    "help",
    "ls [-s] [-R] path",
    "quit",
    "set [-s] [-v version] path data",
    "setAcl [-s] [-v version] path acl",
    "stat path",
    "sync path",
];

/// The letter and the bit of each permission, in the order in which ZooKeeper prints them.
pub(super) const PERMISSIONS: [(char, i32); 5] =
    [('c', 4), ('d', 8), ('r', 1), ('w', 2), ('a', 16)];

#[derive(Debug, PartialEq)]
pub(super) enum Command {
    AddAuth {
        scheme: String,
        auth: String,
    },
    Help,
    Quit,
    /// An operation on one path, optionally followed by the znode's statistics.
    Znode {
        path: String,
        operation: Operation,
        shows_stat: bool,
    },
}

#[derive(Debug, PartialEq)]
pub(super) enum Operation {
    Create { data: String, mode: CreateMode, acls: Vec<Acl> },
    Delete { version: Option<i32> },
    DeleteAll,
    Get,
    GetAcl,
    List,
    ListAll,
    Set { data: String, version: Option<i32> },
    SetAcl { acls: Vec<Acl>, version: Option<i32> },
    Stat,
    Sync,
}

impl Command {
    /// Parses a command in the syntax of ZooKeeper 3.4 (`rmr`, `ls2`, a trailing version) or later.
    pub(super) fn parse(words: &[String]) -> Result<Self, String> {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let (name, rest) = words.split_first().unwrap_or((&"", &[]));
        let (name, rest) = match *name {
            "rmr" => ("deleteall", rest.to_vec()),
            "ls2" => ("ls", [&["-s"], rest].concat()),
            name => (name, rest.to_vec()),
        };
        let usage = USAGES.iter().find(|usage| usage.split(' ').next() == Some(name));
        let usage = usage.ok_or_else(|| format!("Command not found: {name}; `help` lists them"))?;
        Self::parse_known(name, usage, &rest)
            .ok_or_else(|| format!("usage: {usage}; a path starts with /"))
    }

    fn parse_known(name: &str, usage: &str, words: &[&str]) -> Option<Self> {
        let (mut flags, mut version, mut arguments) = (Vec::new(), None, Vec::new());
        let mut words = words.iter().copied();
        while let Some(word) = words.next() {
            // Options precede the path, so that data may start with a dash.
            if !word.starts_with('-') || !arguments.is_empty() {
                arguments.push(word);
            } else if word == "-v" && usage.contains("[-v ") {
                version = Some(words.next()?.parse().ok()?);
            } else if usage.contains(&format!("[{word}]")) {
                flags.push(word);
            } else {
                return None;
            }
        }
        if let ("delete", [_, last]) | ("set" | "setAcl", [_, _, last]) = (name, &*arguments) {
            version = Some(last.parse().ok()?);
            arguments.pop();
        }
        let has = |flag| flags.contains(&flag);
        let operation = match (name, &*arguments) {
            ("help", []) => return Some(Self::Help),
            ("quit", []) => return Some(Self::Quit),
            ("addauth", [scheme, auth]) => {
                let (scheme, auth) = ((*scheme).to_owned(), (*auth).to_owned());
                return Some(Self::AddAuth { scheme, auth });
            }
            ("create", [_, rest @ ..]) if rest.len() <= 2 => Operation::Create {
                data: rest.first().copied().unwrap_or_default().to_owned(),
                mode: match (has("-c"), has("-e"), has("-s")) {
                    (false, false, false) => CreateMode::Persistent,
                    (false, false, true) => CreateMode::PersistentSequential,
                    (false, true, false) => CreateMode::Ephemeral,
                    (false, true, true) => CreateMode::EphemeralSequential,
                    (true, false, false) => CreateMode::Container,
                    (true, ..) => return None,
                },
                acls: parse_acls(rest.get(1).unwrap_or(&"world:anyone:cdrwa"))?,
            },
            ("delete", [_]) => Operation::Delete { version },
            ("deleteall", [_]) => Operation::DeleteAll,
            ("get", [_]) => Operation::Get,
            ("getAcl", [_]) => Operation::GetAcl,
            ("ls", [_]) if has("-R") => Operation::ListAll,
            ("ls", [_]) => Operation::List,
            ("set", [_, data]) => Operation::Set { data: (*data).to_owned(), version },
            ("setAcl", [_, acls]) => Operation::SetAcl { acls: parse_acls(acls)?, version },
            ("stat", [_]) => Operation::Stat,
            ("sync", [_]) => Operation::Sync,
            _ => return None,
        };
        let shows_stat = name == "stat" || has("-s") && name != "create";
        // A relative path would be appended to the chroot's last name.
        let path = arguments.first().filter(|path| path.starts_with('/'))?;
        Some(Self::Znode { path: (*path).to_owned(), operation, shows_stat })
    }
}

/// Parses `scheme:id:permissions,…`. An id may itself contain colons.
fn parse_acls(text: &str) -> Option<Vec<Acl>> {
    let parse = |acl: &str| {
        let (scheme, rest) = acl.split_once(':')?;
        let (id, letters) = rest.rsplit_once(':')?;
        let permissions = letters.chars().try_fold(0, |all, letter| {
            PERMISSIONS.iter().find(|it| it.0 == letter).map(|it| all | it.1)
        })?;
        Some(Acl { permissions, scheme: scheme.to_owned(), id: id.to_owned() })
    };
    text.split(',').map(parse).collect()
}

/// Splits a line at whitespace. Quotes count only at the start of a word, so JSON needs none.
pub(super) fn split(line: &str) -> Vec<String> {
    let (mut words, mut rest) = (Vec::new(), line.trim_start());
    while !rest.is_empty() {
        let quoted = ['"', '\''].iter().find_map(|it| rest.strip_prefix(*it)?.split_once(*it));
        let (word, after) =
            quoted.or_else(|| rest.split_once(char::is_whitespace)).unwrap_or((rest, ""));
        words.push(word.to_owned());
        rest = after.trim_start();
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Command, String> {
        Command::parse(&split(line))
    }

    #[test]
    fn quotes_count_only_at_the_start_of_a_word() {
        let words = split(" set /a {\"b\":1} 'c d' \"\" \"open\n");
        assert_eq!(words, ["set", "/a", "{\"b\":1}", "c d", "", "\"open"]);
    }

    #[test]
    fn the_syntax_of_3_4_means_the_same() {
        for (old, new) in [
            ("rmr /a", "deleteall /a"),
            ("ls2 /a", "ls -s /a"),
            ("set /a -1 3", "set -v 3 /a -1"),
            ("delete /a 0", "delete -v 0 /a"),
        ] {
            assert_eq!(parse(old).unwrap(), parse(new).unwrap());
        }
    }

    #[test]
    fn a_mistake_gets_the_usage_and_no_guess() {
        for line in
            ["set /a two words", "delete -s /a", "ls a", "create -c -e /a", "setAcl /a ip:1:x"]
        {
            let name = line.split(' ').next().unwrap();
            assert!(parse(line).unwrap_err().starts_with(&format!("usage: {name} ")), "{line}");
        }
    }
}

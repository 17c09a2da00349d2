//! The four-letter words, with the keys that health checks and exporters parse.

use std::env::consts::ARCH;

use super::{Connection, Machine};

const WORDS: &str = "ruok, isro, srvr, stat, mntr, conf, cons, envi or wchs";

/// The protocol level, where ZooKeeper prints its version.
const VERSION: &str = concat!("3.4.14-ottla-", env!("CARGO_PKG_VERSION"));

impl Machine {
    /// A line for each connection that has a session, and an empty line.
    fn clients(&self, with_counters: bool) -> String {
        let lines =
            self.connections.values().map(|Connection { address, session, traffic, .. }| {
                let timeout_ms = self.state.sessions[session].timeout_ms;
                match with_counters {
                    true => format!(" /{address}[1]({})\n", traffic.describe(*session, timeout_ms)),
                    false => format!(" /{address}[1](sid={:#x},to={timeout_ms})\n", session.0),
                }
            });
        lines.chain(["\n".to_owned()]).collect()
    }

    /// The response to a four-letter word.
    pub(crate) fn status(&self, word: &str) -> String {
        let (config, tree) = (&self.config, &self.state.tree);
        if !config.four_letter_words.iter().any(|allowed| allowed == "*" || allowed == word) {
            return format!("{word} is not listed in 4lw.commands.whitelist\n");
        }
        let (connections, znodes) = (self.connections.len(), tree.iter().len());
        match word {
            "ruok" => "imok".to_owned(),
            "isro" => "rw".to_owned(),
            "srvr" | "stat" => format!(
                "Zookeeper version: {VERSION}\n{}Connections: {connections}\nZxid: {:#x}\n\
                 Mode: standalone\nNode count: {znodes}\n",
                if word == "stat" {
                    format!("Clients:\n{}", self.clients(false))
                } else {
                    String::new()
                },
                self.state.zxid
            ),
            "cons" => self.clients(true),
            "envi" => format!("Environment:\nzookeeper.version={VERSION}\nos.arch={ARCH}\n"),
            "wchs" => format!(
                "{} connections watching {} paths\nTotal watches:{}\n",
                self.watches.watcher_count(),
                self.watches.path_count(),
                self.watches.count()
            ),
            "mntr" => format!(
                "zk_version\t{VERSION}\nzk_server_state\tstandalone\n\
                 zk_num_alive_connections\t{connections}\nzk_znode_count\t{znodes}\n\
                 zk_watch_count\t{}\nzk_ephemerals_count\t{}\nzk_approximate_data_size\t{}\n",
                self.watches.count(),
                tree.ephemeral_count(),
                tree.bytes()
            ),
            "conf" => format!(
                "clientPort={}\ndataDir={}\ntickTime={}\nmaxClientCnxns={}\nminSessionTimeout={}\n\
                 maxSessionTimeout={}\nserverId=0\n",
                config.port,
                config.data_dir.display(),
                config.tick_ms,
                config.max_client_connections,
                config.min_session_timeout_ms,
                config.max_session_timeout_ms
            ),
            _ => format!("{word} is not supported: use {WORDS}\n"),
        }
    }
}

//! The four-letter words, with the keys that health checks and exporters parse.

use super::Machine;

/// The protocol level, where ZooKeeper prints its version.
const VERSION: &str = concat!("3.4.14-ottla-", env!("CARGO_PKG_VERSION"));

impl Machine {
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
                "Zookeeper version: {VERSION}\nConnections: {connections}\nZxid: {:#x}\n\
                 Mode: standalone\nNode count: {znodes}\n",
                self.state.zxid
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
            _ => format!("{word} is not supported: use ruok, isro, srvr, stat, mntr or conf\n"),
        }
    }
}

//! Where a sink keeps the rows of a captured table, for `verify`.

use ottla_connect::{Config, Error, Record, Result};

use super::definition;
use super::offsets::OffsetStore;
use super::settings::Settings;
use super::table::Table;
use crate::connection::Connection;

pub(crate) struct SinkDatabase {
    pub(crate) db: Connection,
    settings: Settings,
    offsets: OffsetStore,
}

impl SinkDatabase {
    pub(crate) async fn open(config: &Config) -> Result<Self> {
        let settings = Settings::new(config).map_err(|problem| {
            Error::fatal(format!("{} is not a PostgreSQL sink: {problem}", config.name()))
        })?;
        let mut db = super::connect(&settings).await?;
        db.configure(&[("statement_timeout", "0")]).await?;
        Ok(Self { db, settings, offsets: OffsetStore::new(config)? })
    }

    /// The table for `topic`, which may not exist. `origin` is the table, schema and database.
    pub(crate) async fn table(&mut self, topic: &str, origin: [&str; 3]) -> Result<Table> {
        let mut table = Table::of(&self.settings, topic, origin)?;
        table.load(&mut self.db).await?;
        Ok(table)
    }

    /// Whether the sink promises the source's definitions.
    pub(crate) fn takes_definitions(&self) -> bool {
        self.settings.takes_definitions
    }

    /// How `table` differs from the definition in `event`. Types and keys count only if `is_exact`.
    pub(crate) async fn differences(
        &mut self,
        table: &Table,
        event: &Record,
        is_exact: bool,
    ) -> Result<Vec<String>> {
        definition::differences(&mut self.db, &self.settings, table, event, is_exact).await
    }

    pub(crate) fn writes(&self, topic: &str, field: &str) -> bool {
        self.settings.writes(topic, field)
    }

    /// The next offset of each of `partitions` of the topic that is stored as `name`.
    pub(crate) async fn offsets(&mut self, name: &str, partitions: usize) -> Result<Vec<i64>> {
        let sql = "SELECT next_offset FROM generate_series(0, $3::int - 1) n LEFT JOIN {offsets} \
                   ON (connector, topic, partition) = ($1, $2, n) ORDER BY n";
        let rows = self.offsets.query(&mut self.db, sql, &[name, &partitions.to_string()]).await?;
        Ok(rows.iter().map(|row| row.number(0)).collect())
    }
}

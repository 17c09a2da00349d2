//! Says which connectors this version would refuse, and changes nothing.

use ottla_wire::record::Record;

use super::handle::Reply;
use super::tables::Tables;
use super::{Submission, Worker, WorkerError, herder};
use crate::{Error, misspelt_protection};

/// Says why connectors would stop, given the records of their config topic.
pub fn refused_connectors(records: impl IntoIterator<Item = Record>) -> Vec<String> {
    let mut tables = Tables::default();
    for Record { key, value, .. } in records {
        let key = String::from_utf8_lossy(key.as_deref().unwrap_or_default());
        tables.apply_config(&key, value.as_deref(), 0);
    }
    refused_in(&tables)
}

fn refused_in(tables: &Tables) -> Vec<String> {
    let refusals = tables.connectors.iter().filter_map(|(name, stored)| {
        Some(format!("connector {name} would stop: {}", misspelt_protection(&stored.properties)?))
    });
    refusals.collect()
}

impl Worker {
    /// Says why stored connectors would stop, and why `new` ones would be refused.
    pub(super) async fn refusals(&self, new: Vec<Submission>) -> Reply<Vec<String>> {
        let shared = &*self.shared;
        if !shared.is_standalone {
            match shared.client.partition_count(&shared.storage.configs).await {
                Ok(_) => drop(herder::load(shared).await?),
                Err(ottla_client::Error::UnknownTopic(_)) => {}
                Err(error) => return Err(Error::from(error).into()),
            }
        }
        let mut refusals = refused_in(&shared.tables.borrow());
        for Submission { mut properties, .. } in new {
            let name = properties.get("name").map_or("", |it| it.trim()).to_owned();
            match self.check_new(&name, &mut properties).await {
                Err(WorkerError::Invalid(problems)) => {
                    refusals.extend(problems.iter().map(|it| format!("connector {name}: {it}")));
                }
                checked => checked?,
            }
        }
        Ok(refusals)
    }
}

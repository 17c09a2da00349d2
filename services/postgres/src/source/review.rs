//! What an operator should know before a source starts, and the tables that its copy will get.

use ottla_connect::Result;
use serde_json::{Value, json};

use super::checks::MAX_FINDINGS;
use super::publication::Publication;
use super::scan::{ATTRIBUTES, relation};
use super::settings::Settings;
use crate::definition::PlannedTable;

const WITHOUT_TRIGGER: &str = "without the event trigger, which only a superuser can create, \
    PostgreSQL refuses a migration that drops a primary key and then updates or deletes rows: \
    start such a migration with ALTER TABLE … REPLICA IDENTITY FULL";

pub(super) async fn run(settings: &Settings) -> Result<Value> {
    let mut db = settings.connect(&[]).await?;
    let publication = Publication::find(&mut db, settings).await?;
    let mut warnings = Vec::new();
    if publication.adds_tables && !publication.has_trigger(&mut db, settings).await? {
        warnings.push(WITHOUT_TRIGGER.to_owned());
    }
    let mut tables = publication.tables(&mut db, settings).await?;
    tables.retain(|it| it.is_captured && (it.is_published || publication.adds_tables));
    let mut planned = Vec::new();
    for table in tables {
        let mut rows = db.query(ATTRIBUTES, &[&table.oid.to_string()]).await?;
        let relation = relation(&table, &rows);
        if !settings.keys.iter().any(|it| it.table.matches(&table.path()))
            && relation.unique_indexes(&mut db, false).await?.is_empty()
            && let Some(index) = relation.unique_indexes(&mut db, true).await?.first()
        {
            let names = Vec::from_iter(index.columns.iter().map(|it| rows[*it].text(0)));
            warnings.push(format!(
                "the records of {0} get no key, because its unique index allows nulls: if it \
                 holds none, set message.key.columns={0}:{1}",
                table.path(),
                names.join(",")
            ));
        }
        if settings.sends_definitions {
            rows.retain(|row| {
                settings.columns.allows(&format!("{}.{}", table.path(), row.text(0)))
            });
            let columns = rows.iter().map(|row| {
                let name = settings.adjusted("field", row.text(0));
                let declared = row.text(3).split(" COLLATE ").next();
                json!({"name": name, "type": declared, "modifier": row.number::<i32>(2)})
            });
            planned.push(PlannedTable {
                topic: settings.table_topic(&table.schema, &table.name),
                origin: [table.name, table.schema, settings.endpoint.get("dbname").to_owned()],
                columns: columns.collect(),
            });
        }
    }
    db.close().await;
    warnings.truncate(MAX_FINDINGS);
    Ok(json!({"warnings": warnings, "tables": planned}))
}

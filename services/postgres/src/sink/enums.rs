//! Adds the source's labels to the enum types that a copy has.
//!
//! PostgreSQL allows the use of a new label only after its commit, so this happens outside the
//! sink's transaction. No label is renamed or removed: another topic may still bring the old one.

use ottla_connect::Result;
use postgres_protocol::escape::escape_literal;

use super::change::Change;
use super::table::Table;
use crate::connection::Connection;
use crate::definition::Enum;

/// The enum behind the type `$1` of a column, or else the one with the name `$2`.
const LABELS: &str = "
    SELECT t.oid::regtype, (SELECT json_agg(enumlabel) FROM pg_enum WHERE enumtypid = t.oid)
    FROM unnest(ARRAY[to_regtype($1), to_regtype(quote_ident($2))]) WITH ORDINALITY AS given(id, n)
    JOIN pg_type t ON t.oid = id AND typtype = 'e' ORDER BY n LIMIT 1";

/// The clauses of `ADD VALUE` that give each missing label its place.
fn additions(wanted: &[String], present: &[String]) -> Vec<String> {
    let missing = wanted.iter().enumerate().filter(|it| !present.contains(it.1));
    let clauses = missing.map(|(index, label)| {
        let next = wanted[index..].iter().find(|it| present.contains(it));
        let place = next.map(|it| format!(" BEFORE {}", escape_literal(it))).unwrap_or_default();
        escape_literal(label) + &place
    });
    clauses.collect()
}

/// The statements that the copy's type needs; none if the copy has no such type.
pub(super) async fn statements(
    db: &mut Connection,
    table: &Table,
    wanted: &Enum,
) -> Result<Vec<String>> {
    let column = table.position(&wanted.field, 0).map(|it| &table.columns[it]);
    let own = column.map_or("text", |it| it.cast.trim_end_matches("[]"));
    let Some(row) = db.query(LABELS, &[own, &wanted.name]).await?.pop() else {
        return Ok(Vec::new());
    };
    let statement = |it| format!("ALTER TYPE {} ADD VALUE IF NOT EXISTS {it}", row.text(0));
    Ok(additions(&wanted.labels, &row.list(1)).into_iter().map(statement).collect())
}

/// Says whether it has added a label. A missing right stops the copy only when a row needs one.
pub(super) async fn extend(db: &mut Connection, table: &Table, enums: &[Enum]) -> Result<bool> {
    let mut has_added = false;
    for wanted in enums {
        for statement in statements(db, table, wanted).await? {
            match db.query(&statement, &[]).await {
                Ok(_) => {
                    tracing::info!(?statement, "adding a value to an enum");
                    has_added = true;
                }
                Err(error) if error.is_transient() => return Err(error.into()),
                Err(error) => tracing::warn!(?statement, %error, "cannot add a value to an enum"),
            }
        }
    }
    Ok(has_added)
}

/// The enums in the schema of a change that no definition has preceded.
pub(super) fn of_schema(change: &Change<'_>) -> Vec<Enum> {
    let fields = change.after.into_iter().flat_map(|it| it.fields());
    let enums = fields.filter_map(|(field, view)| {
        let schema = view.schema?;
        let allowed = super::render::item_schema(schema).unwrap_or(schema).parameter("allowed")?;
        let labels = allowed.split(',').map(str::to_owned).collect();
        Some(Enum { field: field.to_owned(), name: "text".to_owned(), labels })
    });
    enums.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_labels_keep_the_order_of_the_source() {
        let wanted = ["a", "b", "c", "it's"].map(str::to_owned);
        let present = ["c", "renamed"].map(str::to_owned);
        assert_eq!(additions(&wanted, &present), ["'a' BEFORE 'c'", "'b' BEFORE 'c'", "'it''s'"]);
    }
}

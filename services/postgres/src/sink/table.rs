//! A target table: its name, and its columns from the catalog.

use ottla_connect::{Error, ErrorKind, Result};
use postgres_protocol::escape::escape_identifier;

use super::change::Cell;
use super::render::{Family, Target};
use super::settings::Settings;
use crate::connection::Connection;
use crate::error::DbError;

/// PostgreSQL silently cuts longer names, which could merge two of them.
const MAX_NAME_BYTES: usize = 63;
/// DDL cannot follow rows with deferred constraints. Halving the batch separates them.
pub(super) const PENDING_TRIGGERS: &str = "55006";

/// The catalogs have OIDs below 16384, and are never a target.
const TABLE: &str = "SELECT oid, relkind IN ('r', 'p') AND NOT relrowsecurity AND NOT relhasrules \
    FROM pg_class WHERE oid = to_regclass($1) AND oid >= 16384";

/// A cast names the type without its domain and length: an explicit cast would cut a long value,
/// whereas the assignment rejects it.
const COLUMNS: &str = "
    WITH RECURSIVE a AS (
        SELECT attnum, attname, attgenerated, attidentity, attcollation,
            atttypid AS id, atttypmod AS modifier, format_type(atttypid, atttypmod) AS declared,
            attnotnull AND NOT atthasdef AND attidentity = '' AS required
        FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped
        UNION ALL
        SELECT attnum, attname, attgenerated, attidentity, attcollation,
            typbasetype, greatest(modifier, typtypmod), declared, required
        FROM a JOIN pg_type t ON t.oid = id AND typtype = 'd')
    SELECT attname, format_type(id, -1), coalesce(e.typname, t.typname), e.oid IS NOT NULL,
        modifier, attgenerated <> '', attidentity = 'a',
        t.typname IN ('int2', 'int4', 'int8', 'text', 'varchar', 'uuid', 'date', 'timestamp',
            'timestamptz') AND NOT EXISTS (
            SELECT FROM pg_collation WHERE oid = attcollation AND NOT collisdeterministic),
        declared, required
    FROM a JOIN pg_type t ON t.oid = id AND t.typtype <> 'd'
    LEFT JOIN pg_type e ON e.typarray = t.oid ORDER BY attnum";

pub(super) struct Column {
    pub(super) name: String,
    pub(super) quoted: String,
    pub(super) cast: String,
    pub(super) declared: String,
    pub(super) target: Target,
    /// Whether an insert must give a value.
    pub(super) is_required: bool,
    pub(super) is_generated: bool,
    /// `GENERATED ALWAYS AS IDENTITY`, which an insert can override but an update cannot.
    pub(super) is_identity: bool,
    /// Whether equal values are written alike, unlike `a` and `A` as `citext`, or 1.0 and 1.00.
    pub(super) has_one_spelling: bool,
}

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) quoted: String,
    /// 0 while the table does not exist.
    pub(crate) oid: u32,
    pub(super) accepts_copy: bool,
    pub(super) columns: Vec<Column>,
    pub(super) schema: Option<String>,
    /// Whether the open transaction has created or altered it.
    pub(super) was_altered: bool,
    /// Whether the database has refused to widen a column for a plain row.
    pub(super) keeps_types: bool,
    keeps_case: bool,
}

fn quote(name: &str) -> Result<String> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains('\0') {
        let name: String = name.chars().take(100).collect();
        let message = format!("{name:?} cannot be a name in PostgreSQL: it needs 1 to 63 bytes");
        return Err(Error::bad_record(message));
    }
    Ok(escape_identifier(name))
}

/// The error of a statement that holds a record's names or values.
pub(super) fn blame(table: &str, error: DbError) -> Error {
    // Bad data, constraints, check options, exceptions of triggers, limits, and bad input syntax.
    if error.is(&["21", "22", "23", "44", "P0", "54", "42601", "42701", PENDING_TRIGGERS]) {
        Error::bad_record(format!("{table}: {error}"))
    } else if error.is(&["42P10"]) {
        Error::fatal(format!("an upsert into {table} needs a unique index on the key's columns"))
    } else {
        DbError::new(&error.code, format!("{table}: {}", error.message)).into()
    }
}

/// Runs `work` under a savepoint. If the database refuses it, undoes it and returns the reason.
pub(super) async fn attempt(
    db: &mut Connection,
    work: impl AsyncFnOnce(&mut Connection) -> Result<()>,
) -> Result<Option<Error>> {
    db.run("SAVEPOINT attempt").await?;
    let refusal = match work(db).await {
        Err(error) if error.kind() == ErrorKind::Retriable => return Err(error),
        result => result.err(),
    };
    if refusal.is_some() {
        db.run("ROLLBACK TO attempt").await?;
    }
    db.run("RELEASE attempt").await?;
    Ok(refusal)
}

impl Table {
    /// The table for records of `topic`. `origin` is their table, schema and database; a dot in
    /// one of these stays part of a name.
    pub(super) fn of(settings: &Settings, topic: &str, origin: [&str; 3]) -> Result<Self> {
        let topic = if settings.replaces_dots { topic.replace('.', "_") } else { topic.to_owned() };
        let format = settings.table_format.replace("${topic}", &topic).replace("${source.", "${");
        let fill = |part: &str| {
            let pairs = ["${table}", "${schema}", "${db}"].into_iter().zip(origin);
            let name = pairs.fold(part.to_owned(), |name, (from, to)| name.replace(from, to));
            if settings.keeps_case { name } else { name.to_ascii_lowercase() }
        };
        let parts: Vec<_> = format.split('.').map(fill).collect();
        Self::named(&parts, settings.endpoint.get("dbname"), settings.keeps_case)
    }

    pub(super) fn missing(&self) -> Error {
        let name = &self.quoted;
        Error::fatal(format!("there is no table {name}: create it, or set auto.create=true"))
    }

    pub(super) fn named(parts: &[String], database: &str, keeps_case: bool) -> Result<Self> {
        let (schema, name) = match parts {
            [name] => (None, name),
            [schema, name] => (Some(quote(schema)?), name),
            [first, schema, name] if first == database => (Some(quote(schema)?), name),
            _ => {
                return Err(Error::fatal(format!(
                    "{} is not a table of the database {database}: set table.name.format, for \
                     example to ${{source.schema}}.${{source.table}}",
                    parts.join(".")
                )));
            }
        };
        let prefix = schema.as_ref().map(|it| format!("{it}.")).unwrap_or_default();
        Ok(Self { quoted: prefix + &quote(name)?, schema, keeps_case, ..Self::default() })
    }

    pub(super) async fn load(&mut self, db: &mut Connection) -> Result<()> {
        let row = db.query_row(TABLE, &[&self.quoted]).await?;
        (self.oid, self.accepts_copy) = (row.number(0), row.flag(1));
        let rows = db.query(COLUMNS, &[&self.oid.to_string()]).await?;
        let columns = rows.iter().map(|row| Column {
            name: row.text(0).to_owned(),
            quoted: escape_identifier(row.text(0)),
            cast: row.text(1).to_owned(),
            target: Target {
                family: Family::of(row.text(2)),
                is_array: row.flag(3),
                modifier: row.number(4),
            },
            is_generated: row.flag(5),
            is_identity: row.flag(6),
            has_one_spelling: row.flag(7),
            declared: row.text(8).to_owned(),
            is_required: row.flag(9),
        });
        self.columns = columns.collect();
        Ok(())
    }

    /// The column of a field. Fields mostly come in the columns' order, so `guess` is tried first.
    pub(super) fn position(&self, field: &str, guess: usize) -> Option<usize> {
        if self.columns.get(guess).is_some_and(|it| it.name == field) {
            return Some(guess);
        }
        let exact = self.columns.iter().position(|it| it.name == field);
        exact.or_else(|| self.columns.iter().position(|it| it.name.eq_ignore_ascii_case(field)))
    }

    /// Whether the table needs a new column for `cell`. A null without a schema has no type yet.
    pub(super) fn lacks(&self, cell: &Cell<'_>, guess: usize) -> bool {
        (cell.view.schema.is_some() || !cell.view.value.is_null())
            && self.position(cell.name, guess).is_none()
    }

    pub(super) fn column_name(&self, cell: &Cell<'_>) -> Result<String> {
        if self.keeps_case { quote(cell.name) } else { quote(&cell.name.to_ascii_lowercase()) }
    }

    /// Whether an insert needs a column besides those at `positions`.
    pub(super) fn requires_more_than(&self, positions: &[usize]) -> bool {
        positions.len() < self.columns.len()
            && positions.iter().filter(|it| self.columns[**it].is_required).count()
                < self.columns.iter().filter(|it| it.is_required).count()
    }

    /// The SQL that reads the column of a field as the type `cast`, or null if there is none.
    pub(crate) fn read_as(&self, field: &str, cast: Option<&str>) -> String {
        match (self.position(field, 0).map(|it| &self.columns[it]), cast) {
            (None, _) => "NULL".to_owned(),
            // A structure that was written as JSON cannot be cast back.
            (Some(column), Some(cast))
                if column.target.family != Family::Json || cast.starts_with("json") =>
            {
                format!("{}::{cast}", column.quoted)
            }
            (Some(column), _) => column.quoted.clone(),
        }
    }

    pub(super) async fn is_empty(&self, db: &mut Connection) -> Result<bool> {
        Ok(self.oid == 0
            || db.run(&format!("SELECT FROM {} LIMIT 1", self.quoted)).await?.is_empty())
    }
}

//! Decides what one table is compared with, and which of its columns.

use ottla_connect::{Error, Record, Result, Verification, View};

use super::rows::Event;
use crate::sink::SinkDatabase;
use crate::source::CapturedTable;

pub(super) struct Plan {
    pub(super) table: CapturedTable,
    pub(super) topic: String,
    /// The name of the topic, or of the sink's table.
    pub(super) copy: String,
    /// The positions of the columns to compare.
    pub(super) compared: Vec<usize>,
    /// The fields of the key; none for a table without one.
    pub(super) key: Vec<String>,
    /// The query for the sink's table, if that exists.
    pub(super) copy_query: Option<String>,
}

/// The field `name` of the row in `record`.
fn field<'a>(record: &'a Record, name: &str) -> Option<View<'a>> {
    Event::of(record).after?.field(name)
}

impl Plan {
    /// `None` if the table's records are dropped, or the sink does not read them.
    pub(super) async fn new(
        table: CapturedTable,
        request: &mut Verification,
        database: Option<&mut SinkDatabase>,
    ) -> Result<Option<Self>> {
        let mut record = table.sample.clone();
        if !request.source.transform(&mut record)? {
            return Ok(None);
        }
        let key = Vec::from_iter(table.sample.key.view().fields().map(|it| it.0.to_owned()));
        let sent_key = Vec::from_iter(record.key.view().fields().map(|it| it.0));
        let keeps_key =
            key == sent_key || key.is_empty() || (key.len() == 1 && sent_key.is_empty());
        let topic = record.topic.to_string();
        let compared = (0..table.columns.len()).collect();
        let mut plan = Self { table, copy: topic.clone(), topic, compared, key, copy_query: None };
        plan.retain_unchanged(&record);
        if let (Some(sink), Some(database)) = (&mut request.sink, database) {
            if !sink.subscribes_to(&plan.topic)? || !sink.transform(&mut record)? {
                return Ok(None);
            }
            plan.retain_unchanged(&record);
            plan.find_copy(database, &record).await?;
        }
        let has_key = plan.key.iter().all(|name| plan.fields().any(|it| it == name));
        if !keeps_key || !has_key || plan.compared.is_empty() {
            return Err(Error::fatal(
                "rows cannot be matched: a mask or a transform changes their key",
            ));
        }
        Ok(Some(plan))
    }

    /// Keeps the columns whose fields have passed the transforms with their name and type.
    fn retain_unchanged(&mut self, record: &Record) {
        self.compared.retain(|position| {
            let name = &self.table.columns[*position].field;
            field(record, name).is_some_and(|it| Some(it) == field(&self.table.sample, name))
        });
    }

    async fn find_copy(&mut self, database: &mut SinkDatabase, record: &Record) -> Result<()> {
        let mut origin = self.table.origin.each_ref().map(String::as_str);
        if Event::of(record).source.is_none() {
            let mut parts = record.topic.rsplit('.');
            origin = origin.map(|_| parts.next().unwrap_or_default());
        }
        let copy = database.table(&record.topic, origin).await?;
        self.compared.retain(|position| {
            let column = &self.table.columns[*position];
            !column.is_hidden
                && (self.key.contains(&column.field)
                    || database.writes(&record.topic, &column.field))
        });
        // The captured column's type makes equal values print alike. A column that the sink has
        // not added yet counts as null.
        let select = self.select(|position| {
            let column = &self.table.columns[position];
            copy.read_as(&column.field, column.cast.as_deref())
        });
        self.copy_query = (copy.oid != 0).then(|| format!("{select} FROM {}", copy.quoted));
        self.copy = copy.quoted;
        Ok(())
    }

    fn select(&self, expression: impl Fn(usize) -> String) -> String {
        let cells =
            (0..self.table.columns.len()).map(|position| match self.compared.contains(&position) {
                true => expression(position),
                false => "NULL".to_owned(),
            });
        format!("SELECT {}", Vec::from_iter(cells).join(", "))
    }

    /// The query for the captured table.
    pub(super) fn query(&self) -> String {
        format!("{} {}", self.select(|it| self.table.columns[it].quoted.clone()), self.table.from)
    }

    /// The fields of the compared columns.
    pub(super) fn fields(&self) -> impl Iterator<Item = &str> {
        self.compared.iter().map(|it| &*self.table.columns[*it].field)
    }

    pub(super) fn ignored_fields(&self) -> Vec<String> {
        let columns = self.table.columns.iter().enumerate();
        columns.filter(|(at, _)| !self.compared.contains(at)).map(|it| it.1.field.clone()).collect()
    }
}

//! `ottla consume --output csv`: collects the records, and prints them as one table at the end.

use std::future::Future;
use std::io;
use std::pin::Pin;

use ottla_inspect::records::FlatTable;

use super::{CHUNK, End, Reader};
use crate::kit::{ParsedArgs, Stop};

/// Whether a flat table is asked for.
pub(crate) fn is_table(given: &ParsedArgs) -> Result<bool, Stop> {
    Ok(given.value("output")? == Some("csv"))
}

pub(super) fn start(given: &ParsedArgs) -> Result<Option<FlatTable>, Stop> {
    let spool = is_table(given)?.then(tempfile::tempfile).transpose().map_err(spool_failure)?;
    Ok(spool.map(|spool| FlatTable::new(spool, given.has("keep-formulas"))))
}

pub(super) fn spool_failure(error: io::Error) -> Stop {
    Stop::error(format!("cannot keep the table in a file in TMPDIR: {error}"))
}

impl Reader<'_> {
    /// Prints the table, if there is one.
    pub(super) async fn print_table(
        &mut self,
        mut ended: Pin<&mut impl Future<Output = u8>>,
    ) -> Result<(), End> {
        let Some(table) = self.table.take() else { return Ok(()) };
        if table.escaped_cells > 0 {
            eprintln!(
                "WARN an apostrophe keeps spreadsheets from running {} of the cells as formulas: \
                 for other programs, add --keep-formulas",
                table.escaped_cells
            );
        }
        let failed = |error| End::Failed(spool_failure(error));
        let mut rows = table.finish(&mut self.text).map_err(failed)?;
        while self.signalled.is_none() && rows.read(&mut self.text).map_err(failed)? {
            if self.text.len() >= CHUNK {
                self.write(ended.as_mut()).await?;
            }
        }
        self.write(ended).await?;
        self.signalled.map_or(Ok(()), |code| Err(End::Signalled(code)))
    }
}

//! The routes under `/api` that read and write records. None keeps state between requests, so any
//! node answers for the cluster.
//!
//! | file | provides |
//! |---|---|
//! | `encode`, `filter` | the encoder and the filter of [`ottla_inspect::records`] for a request |
//! | `lane`, `scan`, `cursor` | a bounded search through one partition, and through a topic |
//! | `listed`, `export` | records by their offsets, and as a file |
//! | `search`, `tail` | pages of records, and new ones as server-sent events |
//! | `write`, `resend`, `files` | produce, copies and import |
//! | `samples` | values to fill in, from a topic's schemas |

mod cursor;
pub(crate) mod encode;
mod export;
mod files;
mod filter;
mod lane;
mod listed;
mod resend;
mod samples;
pub(crate) mod scan;
mod search;
mod tail;
pub(crate) mod write;

use ottla_inspect::records::{Criteria, Formats, Record};

use self::scan::Selection;
use crate::cluster::Ignore;
use crate::{Access, Operation, Route};

pub(crate) fn routes() -> Vec<Route> {
    let (read, write) = (Access::Topic(Operation::Read), Access::Topic(Operation::Write));
    let searching = |it: Route| it.query::<Selection>().query::<Criteria>().query::<Formats>();
    let writing = |it: Route| it.query::<Ignore>().query::<write::Placement>();
    let records = "/api/topics/{topic}/records";
    let one = "/api/topics/{topic}/partitions/{partition}/records/{offset}";
    let import = "/api/topics/{topic}/import";
    let copies = "Copies records or returns dead letters; needs Write on their destinations too";
    let routes = [
        searching(Route::get(records, read, "Reads or searches records", search::page))
            .returns::<search::RecordPage>(),
        writing(Route::post(records, write, "Writes records", write::produce))
            .body::<write::NewRecords>()
            .example(r#"{"records":[{"key":"table 4","value":"one espresso"}]}"#)
            .returns::<write::WrittenRecords>()
            .unaudited(),
        Route::get("/api/topics/{topic}/samples", write, "Shows sample values", samples::samples)
            .returns::<samples::Samples>(),
        Route::get(one, read, "Reads one whole record", search::one)
            .query::<Formats>()
            .returns::<Record>(),
        Route::get("/api/topics/{topic}/tail", read, "Streams new records as events", tail::tail)
            .query::<Criteria>()
            .query::<Formats>(),
        writing(searching(Route::post("/api/topics/{topic}/resend", read, copies, resend::resend)))
            .body::<resend::Resend>()
            .returns::<resend::Resent>(),
        searching(Route::get(
            "/api/topics/{topic}/export",
            read,
            "Exports records",
            export::export,
        ))
        .query::<export::ExportOptions>(),
        writing(Route::post(import, write, "Writes a file's records", files::import))
            .query::<files::ImportOptions>(),
    ];
    // An ignored typo in a criterion would select, and perhaps copy, a whole topic.
    routes.map(Route::strict).into()
}

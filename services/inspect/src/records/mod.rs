//! Records as text and in files, for `ottla consume`, `ottla produce` and the HTTP API.
//!
//! | file | provides |
//! |---|---|
//! | `decode`, `json_line`, `encode` | the JSON form of a record, written and read |
//! | `period`, `contains`, `filter`, `latest` | which records match |
//! | `expression`, `times`, `prefilter` | the language of filters |
//! | `text`, `rows`, `header_row`, `preamble`, `table` | CSV as spreadsheets save it |
//! | `record_table`, `formulas` | tables with a column for each part of a record |
//! | `object_table`, `cells` | other tables, whose rows become JSON objects |
//! | `flat_table` | records as a table with a column for each field |
//! | `json_array` | the items of an array |
//! | `import` | the records of a file in any of these formats |
//! | `writer_schema`, `review`, `forms` | a topic's schemas, and records known to be wrong |
//! | `destination`, `retention` | the records that their topic would refuse, or delete at once |
//! | `placement`, `key_index`, `key_cache` | the partition in which a key already lies |

mod cells;
mod contains;
mod decode;
mod destination;
mod encode;
mod error;
mod expression;
mod filter;
mod flat_table;
mod forms;
mod formulas;
mod header_row;
mod import;
mod json_array;
mod json_line;
mod key_cache;
mod key_index;
mod latest;
mod object_table;
mod period;
mod placement;
mod preamble;
mod prefilter;
mod record_table;
mod retention;
mod review;
mod rows;
mod table;
mod text;
mod times;
mod writer_schema;

pub use cells::CellFormat;
pub use decode::{DataFormat, Decoder, Detail, Formats, Record, field, header};
pub use destination::Destination;
pub use encode::{Budget, Encoder, Json, RecordInput, SchemaChoice, encode_plain};
pub use error::{Error, invalid};
pub use filter::{Criteria, Filter};
pub use flat_table::{FlatRows, FlatTable};
pub use import::{Import, InputFormat, max_line_bytes, too_long};
pub use json_line::{is_printed_record, write_json_line};
pub use key_cache::KeyCache;
pub use latest::LatestOffsets;
pub use period::{EarlyStop, Period};
pub use placement::{Placed, Placer};
pub use record_table::{COLUMNS, write_csv};
pub use retention::{RETENTION, TargetSettings};
pub use review::{Review, SCHEMA};
pub use writer_schema::{TIME, WriterSchema};

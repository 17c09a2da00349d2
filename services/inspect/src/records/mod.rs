//! Records as text and in files, for `ottla consume`, `ottla produce` and the HTTP API.
//!
//! | file | provides |
//! |---|---|
//! | `decode`, `json_line`, `encode` | the JSON form of a record, written and read |
//! | `expression`, `prefilter`, `filter`, `latest` | which records match |
//! | `text`, `rows`, `header_row`, `preamble`, `table` | CSV as spreadsheets save it |
//! | `record_table`, `formulas` | tables with a column for each part of a record |
//! | `object_table` | other tables, whose rows become JSON objects |
//! | `flat_table` | records as a table with a column for each field |
//! | `json_array` | the items of an array |
//! | `import`, `review` | the records of a file in any of these formats, and warnings about them |
//! | `retention` | the records that their topic would delete at once |

mod decode;
mod encode;
mod error;
mod expression;
mod filter;
mod flat_table;
mod formulas;
mod header_row;
mod import;
mod json_array;
mod json_line;
mod latest;
mod object_table;
mod preamble;
mod prefilter;
mod record_table;
mod retention;
mod review;
mod rows;
mod table;
mod text;

pub use decode::{DataFormat, Decoder, Detail, Formats, Record, field, header};
pub use encode::{Budget, Encoder, Json, RecordInput, SchemaChoice, encode_plain};
pub use error::{Error, invalid};
pub use filter::{Criteria, Filter};
pub use flat_table::{FlatRows, FlatTable};
pub use import::{Import, InputFormat, WriterSchema};
pub use json_line::{is_printed_record, write_json_line};
pub use latest::LatestOffsets;
pub use record_table::{COLUMNS, write_csv};
pub use retention::{RETENTION, Retention, TargetSettings};
pub use review::Review;

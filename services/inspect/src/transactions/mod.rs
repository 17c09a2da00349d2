//! Open transactions.
//!
//! | file | what it does |
//! |---|---|
//! | `survey` | finds open transactions, and what their coordinators know of them |
//! | `explain` | puts that into words |
//! | `held` | sums it up for the commands that show lag |
//! | `abort` | ends them |

mod abort;
mod explain;
mod held;
mod survey;

pub use abort::{Aborts, abort_all};
pub use explain::standing;
pub use held::HeldBack;
pub use survey::{OpenTransaction, Scope, Selected, Standing, Survey, judge, open_in};

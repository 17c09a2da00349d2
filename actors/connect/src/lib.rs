//! The connector runtime behind `ottla::connect`.

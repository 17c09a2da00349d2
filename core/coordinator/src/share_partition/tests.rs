//! Tests of the share partition.

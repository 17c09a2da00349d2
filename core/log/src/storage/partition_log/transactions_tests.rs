//! Tests of transactions in a log.

//! Tests of whole passes over a log on a simulated disk.

mod copies;
mod faults;
mod fixture;
mod model;
mod old_formats;
mod producers;
mod queues;
mod records;
mod repair;
mod segments;
mod transactions;

//! Kafka's semantics, free of any runtime, socket or clock.
//!
//! The path of a record through this crate: bytes from a socket become requests in [`wire`] and
//! batches in [`record`]; [`partition`] decides what may be appended and read; [`storage`] keeps
//! the bytes in segment files. [`group`] and [`controller`] are the state machines around the log.
//! A module may only depend on the modules listed before it:
//!
//! 1. [`base`]: ids, quantities, [`base::Tick`], the timer wheel
//! 2. [`record`], [`wire`]: decoding of batches and requests
//! 3. [`partition`], [`group`], [`transaction`], [`controller`], [`client`]: pure state machines
//! 4. [`storage`]: segment files, indexes and recovery behind the trait `Disk`
//!
//! Every state machine has the shape `on_x(&mut self, now: Tick, input, out)`: it makes the
//! decisions, and the actor that owns it performs the I/O.

pub mod base;
pub mod client;
pub mod controller;
pub mod group;
pub mod partition;
pub mod record;
pub mod storage;
pub mod transaction;
pub mod wire;

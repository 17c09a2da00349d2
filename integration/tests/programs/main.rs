//! The examples, which assert what they show, in one test executable.

#[path = "../../../examples/deduplicate.rs"]
mod deduplicate;
#[path = "../../../examples/exactly_once.rs"]
mod exactly_once;
#[path = "../../../examples/log_collection.rs"]
mod log_collection;
#[path = "../../../examples/order_service.rs"]
#[allow(dead_code, reason = "its test calls the routes without a server")]
mod order_service;
#[path = "../../../examples/peak_shaving.rs"]
mod peak_shaving;
#[path = "../../../examples/unit_test.rs"]
mod unit_test;
#[path = "../../../examples/web_service.rs"]
#[expect(dead_code, reason = "its main serves for ever, so its test starts the service itself")]
mod web_service;

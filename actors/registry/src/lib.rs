//! The schema registry and its clients.

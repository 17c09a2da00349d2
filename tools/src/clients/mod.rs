//! Producer and consumer set-up that several commands share.

pub(crate) mod consuming;
pub(crate) mod producing;

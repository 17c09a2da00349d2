//! Makes every panic in a run a violation. A supervisor restarts an actor that has failed an
//! assertion or the validation of its state, so the run would otherwise go on as if nothing had.

use std::cell::RefCell;
use std::panic;
use std::sync::Once;

use ottla_runtime::fault::PANIC_PREFIX;

/// The most panics that are reported for one run.
const MAX_PANICS: usize = 8;

thread_local! {
    static PANICS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Starts to record the panics that were not injected, each for the thread on which it happens.
pub(crate) fn record() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        // the runtime's hook does not pass on the panics of actors, so it has to come second
        ottla_runtime::log_panics();
        let next = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            // the list is gone if the thread is exiting
            let _ = PANICS.try_with(|panics| {
                if info.payload_as_str().is_some_and(|text| text.starts_with(PANIC_PREFIX)) {
                    return;
                }
                let mut panics = panics.borrow_mut();
                panics.push(info.to_string().replace('\n', " "));
                panics.truncate(MAX_PANICS);
            });
            next(info);
        }));
    });
}

/// Returns the panics of this thread.
pub(crate) fn take() -> Vec<String> {
    PANICS.take()
}

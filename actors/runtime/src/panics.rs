//! Logs each panic on a core as one line, with the actor's name.

use std::cell::Cell;
use std::panic::{self, PanicHookInfo};
use std::sync::Once;

use super::named::current_actor;

static INSTALLED: Once = Once::new();

thread_local! {
    static ON_CORE: Cell<bool> = const { Cell::new(false) };
}

/// Sets whether panics on this thread are logged, and returns the previous value.
pub(super) fn mark_logged(logged: bool) -> bool {
    // `try_with`, because the thread-local may already be destroyed if the thread is exiting.
    ON_CORE.try_with(|on_core| on_core.replace(logged)).unwrap_or(false)
}

/// Installs a hook that logs each panic on a core as one line. Panics on other threads go to the
/// previous hook, which may belong to the embedding application.
pub fn log_panics() {
    INSTALLED.call_once(|| {
        let others = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if ON_CORE.try_with(Cell::get).unwrap_or(false) {
                log(info);
            } else {
                others(info);
            }
        }));
    });
}

fn log(info: &PanicHookInfo<'_>) {
    let actor = current_actor();
    let actor = actor.as_deref().unwrap_or("none");
    let payload = info.payload();
    let text = payload.downcast_ref::<&str>().copied();
    let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    let place = info.location().map(ToString::to_string).unwrap_or_default();
    tracing::error!(actor, place, text = text.unwrap_or("not a string"), "panic");
}

//! The output of a step: the list of the operators that follow it. The list only grows, so tasks
//! read it without a lock.

use std::sync::{Arc, OnceLock};

use crate::fault::Flow;
use crate::task::Context;

/// An update of a table's row.
pub(super) struct Change<'a, V> {
    /// Computes the previous value, which few steps need.
    pub(super) old: &'a dyn Fn() -> Flow<Option<V>>,
    pub(super) new: &'a Option<V>,
}

pub(super) type StreamPort<K, V> = Port<dyn Fn(&mut Context, &K, &V, i64) -> Flow + Send + Sync>;
pub(super) type TablePort<K, V> =
    Port<dyn Fn(&mut Context, &K, i64, &Change<'_, V>) -> Flow + Send + Sync>;

pub(super) struct Port<F: ?Sized>(Arc<OnceLock<(Box<F>, Self)>>);

impl<F: ?Sized> Default for Port<F> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<F: ?Sized> Clone for Port<F> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<F: ?Sized> Port<F> {
    pub(super) fn attach(&self, operator: Box<F>) {
        if let Err((operator, _)) = self.0.set((operator, Self::default())) {
            self.0.wait().1.attach(operator);
        }
    }

    #[inline]
    pub(super) fn is_used(&self) -> bool {
        self.0.get().is_some()
    }

    #[inline]
    fn each(&self, mut call: impl FnMut(&F) -> Flow) -> Flow {
        let mut port = self;
        while let Some((operator, next)) = port.0.get() {
            call(operator)?;
            port = next;
        }
        Ok(())
    }
}

impl<K, V> StreamPort<K, V> {
    #[inline]
    pub(super) fn emit(&self, cx: &mut Context, key: &K, value: &V, time: i64) -> Flow {
        self.each(|operator| operator(cx, key, value, time))
    }
}

impl<K, V> TablePort<K, V> {
    #[inline]
    pub(super) fn update(
        &self,
        cx: &mut Context,
        key: &K,
        time: i64,
        change: &Change<'_, V>,
    ) -> Flow {
        self.each(|operator| operator(cx, key, time, change))
    }
}

//! `TaskActor`: owns the stores and operators of one task, or one global table.
//!
//! It runs on its worker's thread, and may block on reads of the state directory. The worker
//! supervises it: when it fails, the worker builds a new one from the last checkpoint and the
//! changelogs. A panic of user code fails only its record.

mod handlers;
mod messages;

use std::cell::RefCell;
use std::rc::Rc;
use std::task::Waker;

use actix::{Actor, Context};
pub(crate) use messages::*;
use ottla_streams_core::fault::Fault;
use ottla_streams_core::plan::Plan;
use ottla_streams_core::store::Store;
use ottla_streams_core::task::Task;

use crate::TaskId;

/// What an actor is responsible for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unit {
    /// The global store with this index.
    Global(usize),
    Task(TaskId),
}

impl Unit {
    /// Its id in logs and errors. A global table has the partition -1.
    pub(crate) fn task_id(self) -> TaskId {
        match self {
            Self::Global(store) => TaskId::new(store, -1),
            Self::Task(task) => task,
        }
    }
}

pub(crate) enum Machine {
    /// The tasks of the thread read this store too.
    Global(Rc<RefCell<Store>>),
    Task(Box<Task>),
}

impl Machine {
    pub(crate) fn with_store<T>(&mut self, store: usize, work: impl FnOnce(&mut Store) -> T) -> T {
        match self {
            Self::Global(store) => work(&mut store.borrow_mut()),
            Self::Task(task) => work(task.store(store)),
        }
    }

    fn task(&mut self) -> &mut Task {
        match self {
            Self::Global(_) => unreachable!("a global table processes no records"),
            Self::Task(task) => task,
        }
    }

    fn memory(&self) -> usize {
        match self {
            Self::Global(store) => store.borrow().memory(),
            Self::Task(task) => task.memory(),
        }
    }
}

pub(crate) struct TaskActor {
    pub(crate) plan: std::sync::Arc<Plan>,
    pub(crate) machine: Machine,
    /// Wakes the worker.
    pub(crate) waker: Waker,
    /// Where the worker finds damage that a query has met.
    pub(crate) damage: Rc<RefCell<Option<Box<Fault>>>>,
}

impl Actor for TaskActor {
    type Context = Context<Self>;
}

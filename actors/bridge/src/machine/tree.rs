//! Who owns the tree. A cluster uses only a tree that it has found empty and claimed, so it never
//! overwrites the znodes of another Ottla or Kafka cluster.
//!
//! Of the nodes without metadata, only the one that claims the tree forms a cluster. Until it has,
//! `/ottla_bridge/founder` names it and no node can join, so it may try again after a crash. From
//! then on every such node waits for a member: a silent one may hold the metadata.

use std::collections::BTreeMap;

use ottla_wire::base::BrokerId;

use super::plan::{Finding, Inputs, Plan};
use super::view::{Blocked, View};
use crate::layout::{self, BROKER_IDS, CLUSTER_ID, FOUNDER, OWNER, PEERS, SKELETON, TOPICS, child};
use crate::znode::Op;

enum Owner {
    Nobody,
    Ottla(String),
    /// A cluster that has not claimed the tree as Ottla does, with its id if that is there.
    Kafka(Option<String>),
}

fn owner(view: &View) -> Result<Owner, Blocked> {
    let (id, claim) = (view.get(CLUSTER_ID), view.get(OWNER));
    let (id, claim) = (id?, claim?);
    let named = id.and_then(|it| layout::parse_cluster_id(&it.data));
    // Either znode may have been emptied.
    let claimed = claim.and_then(|it| layout::parse_cluster_id(&it.data).or(named.clone()));
    if let Some(claimed) = claimed {
        return Ok(Owner::Ottla(claimed));
    }
    let (topics, brokers) = (view.children(TOPICS), view.children(BROKER_IDS));
    let is_empty = id.is_none() && topics?.is_empty() && brokers?.is_empty();
    Ok(if is_empty { Owner::Nobody } else { Owner::Kafka(named) })
}

/// Claims an unused tree. Kafka creates the same znode for its cluster id, so only one succeeds.
fn claim(view: &View, id: &str) -> Result<Vec<Op>, Blocked> {
    let mut ops = vec![Op::put(OWNER, view.get(OWNER)?, layout::cluster_id(id))];
    ops.extend(view.get("/cluster")?.is_none().then(|| Op::create("/cluster", "")));
    ops.push(Op::create(CLUSTER_ID, layout::cluster_id(id)));
    Ok(ops)
}

/// The address of each running controller of the tree's cluster.
pub(super) fn peers(view: &View) -> Result<BTreeMap<BrokerId, String>, Blocked> {
    let names = view.children(PEERS)?;
    let znodes = view.get_all(names.iter().map(|name| child(PEERS, name)))?;
    let peers = names.iter().zip(znodes).filter_map(|(name, znode)| {
        Some((BrokerId(name.parse().ok()?), String::from_utf8(znode?.data.clone()).ok()?))
    });
    Ok(peers.collect())
}

/// Plans the tree for a node that has a cluster.
pub(super) fn plan(inputs: &Inputs<'_>) -> Result<Plan, Blocked> {
    let (view, own) = (inputs.view, inputs.identity.cluster_id.as_str());
    let other = match owner(view)? {
        Owner::Ottla(id) if id == own => return repair(inputs),
        Owner::Kafka(id) if inputs.was_owner && id.as_ref().is_none_or(|id| id == own) => {
            return repair(inputs);
        }
        Owner::Nobody if !inputs.status.is_serving => return Ok(Plan::default()),
        Owner::Nobody => return Ok(Plan::found(Finding::Unclaimed(claim(view, own)?))),
        Owner::Ottla(id) => format!("the Ottla cluster {id}"),
        Owner::Kafka(_) => "a Kafka cluster".to_owned(),
    };
    Ok(Plan::found(Finding::Foreign).warning(Some(format!(
        "the znodes belong to {other}, and this node to the cluster {own}: it serves its own data \
         but does not register; give its cluster another chroot in zookeeper.connect"
    ))))
}

/// Writes what is missing in this cluster's tree.
fn repair(inputs: &Inputs<'_>) -> Result<Plan, Blocked> {
    let view = inputs.view;
    let (founder, skeleton) = (view.get(FOUNDER), view.get_all(SKELETON));
    let (founder, skeleton, claim) = (founder?, skeleton?, view.get(OWNER)?);
    if founder.is_some() && !inputs.status.is_serving {
        return Ok(Plan::default());
    }
    let id = layout::cluster_id(&inputs.identity.cluster_id);
    let mut ops = vec![Op::ensure(OWNER, claim, id.clone())];
    let missing = SKELETON.iter().zip(skeleton).filter(|(_, found)| found.is_none());
    ops.extend(missing.map(|(path, _)| Op::create(path, "")));
    ops.push(Op::ensure(CLUSTER_ID, view.get(CLUSTER_ID)?, id));
    ops.extend(founder.map(|it| Op::delete(FOUNDER, it)));
    Ok(match claim {
        Some(claim) if ops.iter().all(Op::is_check) => Plan::found(Finding::Owned(claim.ctime)),
        _ => Plan::write(ops),
    })
}

/// A node without metadata.
#[derive(Clone, Debug)]
pub struct Newcomer {
    /// Its node id and advertised address, which tell it from any other process.
    pub name: String,
    /// The cluster id in its directories or settings, or else a new one.
    pub cluster_id: String,
    /// Whether it is bound to that id.
    pub is_bound: bool,
    /// Whether it has no partition logs either. Otherwise it claims nothing.
    pub is_empty: bool,
}

/// How a node without metadata starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// It forms the cluster with this id.
    Form(String),
    /// It joins a cluster, as soon as one of its controllers responds.
    Join {
        /// The cluster id.
        id: String,
        /// The `host:port` of each controller that has a session.
        peers: BTreeMap<BrokerId, String>,
    },
    /// It can do neither, for this reason.
    Wait(String),
}

impl Newcomer {
    /// Returns the next step, and the operations that must succeed before it is taken.
    pub(crate) fn decide(&self, view: &View) -> Result<(Start, Vec<Op>), Blocked> {
        let start = match owner(view)? {
            Owner::Nobody if !self.is_empty => Start::Wait("the znodes name no cluster".to_owned()),
            Owner::Nobody => {
                let mut ops = claim(view, &self.cluster_id)?;
                ops.push(Op::create(FOUNDER, &self.name));
                return Ok((Start::Form(self.cluster_id.clone()), ops));
            }
            Owner::Kafka(_) => Start::Wait(
                "the znodes belong to a Kafka cluster: to take it over, stop it and start Ottla on \
                 the log directories of one of its brokers; for a separate cluster, add an unused \
                 chroot to zookeeper.connect, such as /ottla"
                    .to_owned(),
            ),
            Owner::Ottla(id) if self.is_bound && id != self.cluster_id => Start::Wait(format!(
                "the znodes belong to the cluster {id}, but this node is set up for {}; give it \
                 empty log directories and no ottla.cluster.id, or another chroot in \
                 zookeeper.connect",
                self.cluster_id
            )),
            Owner::Ottla(id) => match view.get(FOUNDER)? {
                Some(founder) if founder.data == self.name.as_bytes() => Start::Form(id),
                Some(founder) => Start::Wait(format!(
                    "waiting for {} to form the cluster",
                    String::from_utf8_lossy(founder.data.get(..300).unwrap_or(&founder.data))
                )),
                None => Start::Join { id, peers: peers(view)? },
            },
        };
        Ok((start, Vec::new()))
    }
}

//! Tests of when the controller's write pipeline lets waiting requests respond; no disk or clock is
//! involved.

use std::sync::Arc;

use super::super::testing::cluster;
use super::*;

fn feature(name: &str) -> Vec<MetadataRecord> {
    vec![MetadataRecord::FeatureLevel { name: name.to_owned(), level: 1 }]
}

fn decide(
    pipeline: &mut Pipeline<&'static str>,
    records: Vec<MetadataRecord>,
    waiter: &'static str,
) -> Vec<PipelineOutput<&'static str>> {
    let mut out = Vec::new();
    pipeline.stage(records).unwrap();
    pipeline.await_staged(waiter, &mut out);
    out
}

#[test]
fn a_burst_becomes_two_entries() {
    let mut pipeline = Pipeline::new(Arc::new(cluster(1)));
    let out = decide(&mut pipeline, feature("a"), "a");
    assert_eq!(out, [PipelineOutput::Propose(feature("a"))]);
    assert!(decide(&mut pipeline, feature("b"), "b").is_empty());
    assert!(decide(&mut pipeline, feature("c"), "c").is_empty());
    assert_eq!(pipeline.tip().features().len(), 3, "decisions see earlier decisions");

    let mut out = Vec::new();
    pipeline.committed(Offset(5), &mut out);
    let both = [feature("b"), feature("c")].concat();
    assert_eq!(out, [PipelineOutput::Committed("a", Offset(5)), PipelineOutput::Propose(both)]);

    assert_eq!(pipeline.tip().offset(), Offset(5), "decisions see how far the log has come");

    out.clear();
    pipeline.committed(Offset(6), &mut out);
    assert_eq!(out, ["b", "c"].map(|waiter| PipelineOutput::Committed(waiter, Offset(6))));
}

#[test]
fn an_empty_decision_waits_for_its_pending_base() {
    let mut pipeline = Pipeline::new(Arc::new(cluster(1)));
    assert_eq!(decide(&mut pipeline, Vec::new(), "x"), [PipelineOutput::Committed("x", Offset(0))]);
    decide(&mut pipeline, feature("a"), "a");
    assert!(decide(&mut pipeline, Vec::new(), "y").is_empty());
    let mut out = Vec::new();
    pipeline.committed(Offset(3), &mut out);
    out.extend(decide(&mut pipeline, Vec::new(), "z"));
    assert_eq!(out, ["a", "y", "z"].map(|waiter| PipelineOutput::Committed(waiter, Offset(3))));
}

#[test]
fn the_decisions_during_a_pause_become_one_entry() {
    let mut pipeline = Pipeline::shared(Arc::new(cluster(1)));
    pipeline.pause();
    assert!(decide(&mut pipeline, feature("a"), "a").is_empty());
    assert!(decide(&mut pipeline, feature("b"), "b").is_empty());
    let mut out = Vec::new();
    pipeline.resume(&mut out);
    assert_eq!(out, [PipelineOutput::Propose([feature("a"), feature("b")].concat())]);
}

#[test]
fn a_failure_aborts_all_later_decisions() {
    let image = Arc::new(cluster(1));
    let mut pipeline = Pipeline::new(Arc::clone(&image));
    decide(&mut pipeline, feature("a"), "a");
    decide(&mut pipeline, feature("b"), "b");
    let mut out = Vec::new();
    pipeline.failed(Arc::clone(&image), &mut out);
    assert_eq!(out, [PipelineOutput::Fail("a"), PipelineOutput::Fail("b")]);
    assert_eq!(**pipeline.tip(), *image);
    assert_eq!(
        decide(&mut pipeline, feature("c"), "c").len(),
        1,
        "the pipeline continues after a failure"
    );
}

#[test]
fn an_idle_pipeline_rebases_on_foreign_entries() {
    let wrote = |image: &MetadataImage, name: &str, offset| {
        Arc::new(image.apply(&feature(name)).unwrap().0.at(Offset(offset), Default::default()))
    };
    let start = Arc::new(cluster(1).at(Offset(3), Default::default()));
    let mut pipeline = Pipeline::shared(Arc::clone(&start));
    assert_eq!(decide(&mut pipeline, feature("a"), "a"), [PipelineOutput::Propose(feature("a"))]);
    assert_eq!(pipeline.base(), Offset(3));
    let other = wrote(&start, "b", 4);
    pipeline.arrived(&other);
    assert_eq!(pipeline.base(), Offset(3), "the in-flight entry keeps its base");

    // Another node's entry was written first, so this node's proposal fails and is made again on
    // the newer image.
    let mut out = Vec::new();
    pipeline.failed(Arc::clone(&other), &mut out);
    assert_eq!(out, [PipelineOutput::Fail("a")]);
    assert_eq!(decide(&mut pipeline, feature("a"), "a"), [PipelineOutput::Propose(feature("a"))]);
    assert_eq!(pipeline.base(), Offset(4));

    // The node's own entry and a later one arrive from the log before the node is told that its own
    // entry is committed.
    let own = wrote(&other, "a", 5);
    let next = wrote(&own, "c", 6);
    pipeline.arrived(&own);
    pipeline.arrived(&next);
    out.clear();
    pipeline.committed(Offset(5), &mut out);
    assert_eq!((pipeline.base(), pipeline.tip().features().len()), (Offset(6), 3));
    pipeline.arrived(&own);
    assert_eq!(pipeline.base(), Offset(6), "the base never moves back");

    // A decision without records proposes an empty entry, which checks that it was not based on
    // stale metadata.
    assert_eq!(decide(&mut pipeline, Vec::new(), "d"), [PipelineOutput::Propose(Vec::new())]);
}

#[test]
fn an_empty_decision_on_a_tip_behind_the_log_fails_with_the_stale_proposal() {
    let first = cluster(1);
    let second = Arc::new(cluster(1).at(first.offset().plus(1), first.epoch()));
    let mut pipeline = Pipeline::shared(Arc::new(first));
    decide(&mut pipeline, feature("a"), "a");
    pipeline.arrived(&second);
    assert!(decide(&mut pipeline, Vec::new(), "b").is_empty());

    let mut out = Vec::new();
    pipeline.failed(second, &mut out);
    assert_eq!(out, [PipelineOutput::Fail("a"), PipelineOutput::Fail("b")]);
}

//! `ottla features` against a broker whose metadata level is raised by hand.

use ottla_integration::OttlaOptions;

use crate::cluster_faults::command_output;
use crate::released_data::unpack;

/// The finalized metadata level, as `ottla features describe` prints it.
pub(crate) fn metadata_level(bootstrap: &str) -> String {
    let text = command_output("features describe", bootstrap);
    let line = text.lines().find(|line| line.starts_with("Feature: ottla.metadata.level "));
    let mut words = line.unwrap_or_default().split_whitespace();
    words.find(|word| *word == "FinalizedVersionLevel:");
    words.next().unwrap_or(&text).to_owned()
}

fn holding_the_level() -> OttlaOptions {
    OttlaOptions::default().set("ottla.metadata.level.auto.upgrade", false)
}

#[test]
fn a_new_broker_is_at_the_latest_level_although_it_would_hold_an_older_one() {
    assert_eq!(metadata_level(&holding_the_level().start().bootstrap()), "10");
}

#[test]
fn a_held_level_rises_to_the_floor_by_itself_and_further_by_following_the_advice() {
    let old = unpack("format-1.tar.gz");
    let mut broker = holding_the_level().data_dir(old.path().join("stopped")).start();
    let bootstrap = broker.bootstrap();
    let expect = |command: &str, text: &str, level: &str| {
        let output = command_output(command, &bootstrap);
        assert!(output.contains(text), "{command}: {output}");
        assert_eq!(metadata_level(&bootstrap), level, "after {command}");
    };
    let upgrade = "features upgrade --feature ottla.metadata.level=10";
    expect("features describe", "FinalizedVersionLevel: 4.4-IV2", "9");
    let always_on = "--feature kraft.version=1 --feature eligible.leader.replicas.version=1";
    expect(&format!("features upgrade {always_on}"), "kraft.version was upgraded to 1.", "9");
    for level in [1, 2] {
        let upgrade = format!("features upgrade --feature share.version={level}");
        expect(&upgrade, &format!("share.version was upgraded to {level}."), "9");
    }
    expect("features disable --feature kraft.version", "is always 1", "9");
    let elr = "eligible.leader.replicas.version";
    for (change, level) in
        [(format!("disable --feature {elr}"), 0), (format!("upgrade {always_on}"), 1)]
    {
        expect(&format!("features {change}"), &format!("{elr} was"), "9");
        let described = command_output("features describe", &bootstrap);
        let line = described.lines().find(|line| line.contains(elr)).unwrap();
        assert!(line.contains(&format!("FinalizedVersionLevel: {level}")), "{line}");
    }
    expect("cluster status", &format!("`ottla {upgrade}`"), "9");
    for release in ["4.3", "4.4"] {
        let upgrade = format!("features upgrade --release-version {release} --dry-run");
        expect(&upgrade, "ottla.metadata.level can be upgraded to 10.", "9");
    }
    expect("features upgrade --feature ottla.metadata.level=99", "supports levels 9 to 10", "9");
    expect("features upgrade --feature ottla.metadata.level", "takes name=number", "9");
    expect(upgrade, "ottla.metadata.level was upgraded to 10.", "10");
    expect("features downgrade --unsafe --feature ottla.metadata.level=9", "a backup", "10");
    expect("features disable --feature ottla.metadata.level", "cannot be disabled", "10");
    broker.restart();
    assert_eq!(metadata_level(&bootstrap), "10");
}

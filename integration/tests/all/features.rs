//! `ottla features` against a broker whose metadata level is raised by hand.

use ottla_integration::{OttlaOptions, OttlaProcess};

use crate::cluster_faults::command_output;

/// The finalized metadata level, as `ottla features describe` prints it.
pub(crate) fn metadata_level(bootstrap: &str) -> String {
    let text = command_output("features describe", bootstrap);
    let line = text.lines().find(|line| line.starts_with("Feature: ottla.metadata.level "));
    let mut words = line.unwrap_or_default().split_whitespace();
    words.find(|word| *word == "FinalizedVersionLevel:");
    words.next().unwrap_or(&text).to_owned()
}

#[test]
fn a_new_broker_is_at_the_latest_level() {
    assert_eq!(metadata_level(&OttlaProcess::with_defaults().bootstrap()), "9");
}

#[test]
fn a_held_level_is_raised_by_following_the_advice_and_never_lowered() {
    let mut broker =
        OttlaOptions::default().set("ottla.metadata.level.auto.upgrade", false).start();
    let bootstrap = broker.bootstrap();
    let expect = |command: &str, text: &str, level: &str| {
        let output = command_output(command, &bootstrap);
        assert!(output.contains(text), "{command}: {output}");
        assert_eq!(metadata_level(&bootstrap), level, "after {command}");
    };
    let upgrade = "features upgrade --feature ottla.metadata.level=9";
    expect("features describe", "FinalizedVersionLevel: 4.3-IV0", "1");
    let always_on = "--feature kraft.version=1 --feature eligible.leader.replicas.version=1";
    expect(&format!("features upgrade {always_on}"), "kraft.version was upgraded to 1.", "1");
    expect("features disable --feature kraft.version", "is always 1", "1");
    let elr = "eligible.leader.replicas.version";
    for (change, level) in
        [(format!("disable --feature {elr}"), 0), (format!("upgrade {always_on}"), 1)]
    {
        expect(&format!("features {change}"), &format!("{elr} was"), "1");
        let described = command_output("features describe", &bootstrap);
        let line = described.lines().find(|line| line.contains(elr)).unwrap();
        assert!(line.contains(&format!("FinalizedVersionLevel: {level}")), "{line}");
    }
    expect("cluster status", &format!("`ottla {upgrade}`"), "1");
    let release = "features upgrade --release-version 4.3 --dry-run";
    expect(release, "ottla.metadata.level can be upgraded to 9.", "1");
    expect("features upgrade --feature ottla.metadata.level=99", "supports levels 1 to 9", "1");
    expect("features upgrade --feature ottla.metadata.level", "takes name=number", "1");
    let backoff = "configs --alter --group jobs --add-config ottla.share.backoff.ms=100";
    let delay = "topics --create --topic jobs --config ottla.delayed.delivery.enable=true";
    for gated in [backoff, delay, "streams-groups --describe --group shop"] {
        expect(gated, "features upgrade --feature ottla.metadata.level=5", "1");
    }
    expect("features upgrade --feature ottla.metadata.level=8", "was upgraded to 8.", "8");
    expect(backoff, "Completed", "8");
    expect(upgrade, "ottla.metadata.level was upgraded to 9.", "9");
    expect("features downgrade --unsafe --feature ottla.metadata.level=1", "a backup", "9");
    expect("features disable --feature ottla.metadata.level", "cannot be disabled", "9");
    broker.restart();
    assert_eq!(metadata_level(&bootstrap), "9");
}

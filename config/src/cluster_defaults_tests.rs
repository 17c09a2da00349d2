//! Tests of the topic defaults of a cluster whose nodes start, change and leave.

use super::*;
use crate::topic::topic_config;

const RETENTION: &str = "log.retention.ms";
const WEEK: &str = "604800000";

/// Starts brokers in this order, each with a value of `key` or, for `""`, without the line.
fn start(cluster: &mut ClusterDefaults, key: &str, starts: &[(i32, &str)]) {
    for (node, value) in starts {
        let line = (!value.is_empty()).then(|| (key.to_owned(), (*value).to_owned()));
        cluster.register(*node, true, &line.into_iter().collect());
        let ClusterDefaults { brokers, controllers, agreed } = cluster.clone();
        assert_eq!(ClusterDefaults::new(brokers, controllers, agreed), *cluster, "once stored");
    }
}

fn three_with(key: &str, value: &str) -> ClusterDefaults {
    let mut cluster = ClusterDefaults::default();
    start(&mut cluster, key, &[(1, value), (2, value), (3, value)]);
    cluster
}

fn retention_after(original: &str, starts: &[(i32, &str)]) -> String {
    let mut cluster = three_with(RETENTION, original);
    start(&mut cluster, RETENTION, starts);
    cluster.retention(RETENTION).unwrap()
}

#[test]
fn any_number_of_brokers_without_the_line_take_the_clusters_value() {
    for value in ["-1", "1000"] {
        assert_eq!(retention_after(value, &[(4, ""), (5, ""), (6, ""), (7, ""), (1, "")]), value);
    }
}

#[test]
fn new_brokers_never_lower_the_retention() {
    let starts = [(4, "5"), (5, "5"), (6, "5"), (7, "5"), (4, "5")];
    assert_eq!(retention_after("-1", &starts), "-1");
    assert_eq!(retention_after("", &starts), WEEK);
    assert_eq!(retention_after("", &[(4, "-1"), (4, "5")]), WEEK);
}

#[test]
fn a_stray_line_keeps_more_until_it_is_removed() {
    assert_eq!(retention_after("5", &[(4, "-1")]), "-1");
    assert_eq!(retention_after("5", &[(4, "-1"), (4, "")]), "5");
    assert_eq!(retention_after("", &[(4, "-1"), (4, "")]), WEEK);
}

#[test]
fn a_rolling_restart_adds_changes_and_removes_a_default() {
    for (old, new, expected) in [("", "5", "5"), ("-1", "5", "5"), ("5", "9", "9"), ("5", "", WEEK)]
    {
        let starts = [(4, ""), (5, ""), (6, ""), (1, new), (2, new), (3, new)];
        assert_eq!(retention_after(old, &starts), expected, "{old} to {new}");
    }
    assert_eq!(retention_after("-1", &[(1, "5"), (2, "5")]), "-1");
    assert_eq!(retention_after("-1", &[(1, ""), (2, ""), (3, ""), (3, "5")]), WEEK);
}

#[test]
fn a_default_outlives_the_brokers_that_set_it() {
    let mut cluster = three_with(RETENTION, "-1");
    start(&mut cluster, RETENTION, &[(4, "")]);
    cluster.brokers.retain(|id, _| *id == 4);
    start(&mut cluster, RETENTION, &[(4, "")]);
    assert_eq!(cluster.retention(RETENTION).unwrap(), "-1");
}

#[test]
fn only_the_cleanup_policies_of_all_brokers_apply() {
    for (stray, expected) in [("", "compact"), ("compact,delete", "compact"), ("delete", "")] {
        let mut cluster = three_with(CLEANUP_POLICY, "compact");
        start(&mut cluster, CLEANUP_POLICY, &[(4, stray)]);
        let settings = Settings::defaults();
        let settings = settings.with_cluster_defaults(&cluster.imposed_on(&Defaults::new()));
        assert_eq!(settings.log_cleanup_policy.join(","), expected);
    }
}

#[test]
fn a_broker_keeps_its_other_defaults_to_itself() {
    let key = "message.max.bytes";
    let mut cluster = three_with(key, "");
    start(&mut cluster, key, &[(4, "100")]);
    assert!(cluster.brokers.values().all(|it| cluster.imposed_on(it).is_empty()));
}

#[test]
fn the_controllers_defaults_count_unless_the_brokers_have_their_own() {
    let key = "num.partitions";
    let mut cluster = three_with(key, "");
    cluster.register(9, false, &[(key.to_owned(), "4".to_owned())].into());
    assert_eq!(cluster.agreed[key], "4");
    start(&mut cluster, key, &[(1, "6"), (2, "6")]);
    assert_eq!(cluster.agreed[key], "6");
}

#[test]
fn units_are_compared_and_dynamic_settings_take_precedence() {
    let own = Settings::with([("log.retention.hours", "1"), ("num.partitions", "2")]).unwrap();
    let declared = declared_defaults(&own);
    assert_eq!(Vec::from_iter(declared.values()), ["3600000", "2"]);
    let mut cluster = three_with(RETENTION, "7200000");
    cluster.register(4, true, &declared);
    let settings = own.with_cluster_defaults(&cluster.imposed_on(&declared));
    assert_eq!(topic_config(&settings, &Defaults::new()).retention_ms, 7_200_000);
    let dynamic = [(RETENTION.to_owned(), "5".to_owned())].into();
    assert_eq!(settings.with_dynamic(&dynamic, &Defaults::new()).unwrap().log_retention_ms, 5);
}

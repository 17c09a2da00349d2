//! The error policy.

use super::*;

#[test]
fn a_failed_record_leaves_no_state_and_no_output() {
    let (graph, input) = app();
    let words = input.flat_map_values(|line| Vec::from_iter(line.split(' ').map(String::from)));
    words.count("n").to("out");
    words.peek(|_, word| assert_ne!(word, "boom"));
    let mut driver = drive(&graph);
    driver.send(&LEFT, "a", "x", 0).unwrap();
    driver.send(&LEFT, "a", "y z boom", 0).unwrap();
    driver.send::<String, Vec<u8>>("left", "a", vec![0xff], 0).unwrap();
    driver.send(&LEFT, "a".repeat(70_000), "x", 0).unwrap();
    driver.send(&LEFT, "a", "x", 0).unwrap();
    assert_eq!(values::<i64>(&mut driver, "out"), [1, 2]);
    let failures = driver.failures();
    for (index, cause) in ["panic", "cannot decode the value", "its key has"].iter().enumerate() {
        let expected = format!("the record at offset {} of left-0 failed: {cause}", index + 1);
        assert!(failures[index].to_string().starts_with(&expected), "{}", failures[index]);
    }
    let settings = Settings { skips_failures: false, ..settings() };
    let mut driver = driver::start(graph.finish().unwrap(), &settings, NOW);
    assert!(driver.send(&LEFT, "a", "boom", 0).unwrap_err().to_string().contains("offset 0"));
}

#[test]
fn a_failed_final_result_affects_neither_other_windows_nor_the_closing_record() {
    let (graph, input) = app();
    let finals = input.windowed_by(Windows::tumbling(ms(10), ms(0))).count("n").final_results();
    finals.peek(|window, _| assert_ne!(window.key, "b")).to("out");
    let mut driver = drive(&graph);
    for (key, time) in [("a", 0), ("b", 0), ("c", 0), ("d", 10), ("e", 20)] {
        driver.send(&LEFT, key, "", time).unwrap();
    }
    assert_eq!(values::<i64>(&mut driver, "out"), [1; 3]);
    assert_eq!(
        Vec::from_iter(driver.failures().into_iter().map(|it| it.key)),
        [Some(b"b".to_vec())]
    );
}

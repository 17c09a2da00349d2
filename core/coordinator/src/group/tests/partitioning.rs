//! Tests of the mapping from groups to partitions.

use super::*;

#[test]
fn as_java_hashes_strings() {
    // Java's String.hashCode gives 0 for "", 97 for "a" and -1237460590 for "group1".
    assert_eq!(partition_for("", 50), 0);
    assert_eq!(partition_for("a", 50), 47);
    assert_eq!(partition_for("group1", 50), 40);
    // This string hashes to `i32::MIN`, whose absolute value overflows.
    assert_eq!(partition_for("polygenelubricants", 50), 0);
    assert_eq!(partition_for("a", 0), 0);
}

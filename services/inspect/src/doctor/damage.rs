//! Checks a running broker for damaged logs.

use ottla_client::{Admin, Route};
use ottla_log::storage::Problem;
use ottla_log::storage::check::Severity;
use ottla_metadata::reports::{DamageReport, ReportedDamage};
use ottla_wire::base::BrokerId;

use super::report::Section;

/// Reports the damage that a broker has, or has repaired. Kafka and older brokers send no report.
pub(super) async fn check(admin: &Admin, broker: BrokerId, place: &str, section: &mut Section) {
    let response = admin.ask(Route::Broker(broker), DamageReport::request()).await;
    let Some(report) = response.ok().as_ref().and_then(DamageReport::of_response) else { return };
    for ReportedDamage { partition, from, next, cause, awaits_repair, waits_for } in &report.damage
    {
        let what = format!("offsets {from} to {} are damaged: {cause}", next - 1);
        let mut advice = match awaits_repair {
            true if !waits_for.is_empty() => format!(
                "the broker fetches them from another replica, and reassignments that rely on \
                 this copy wait until then; the repair is waiting: {waits_for}"
            ),
            true => "the broker fetches them from another replica; if this stays, start the \
                     brokers of the other replicas, and see `ottla logs`"
                .to_owned(),
            false => format!(
                "no other replica has them: restore the segment from a backup, or move the \
                 consumers to offset {next}"
            ),
        };
        if *cause == Problem::Missing.to_string()
            && let Some((topic, index)) = partition.rsplit_once('-')
        {
            advice = format!(
                "{advice}. If you removed the oldest segments on purpose, delete all records up \
                 to there with `ottla trim {topic} --partition {index} --offset {next}`; that \
                 also deletes any intact records before offset {from}"
            );
        }
        section.add(Severity::Error, format!("{place} {partition}"), what, advice);
    }
    if let unlisted @ 1.. = report.damaged_logs.saturating_sub(report.damage.len() as u64) {
        let what = format!("{unlisted} more logs are damaged");
        section.add(Severity::Error, place, what, "its log names them");
    }
    for (partition, offsets) in &report.losses {
        if report.damage.iter().all(|it| it.partition != *partition || it.from != offsets.start) {
            let what = format!(
                "the records at offsets {} to {} were lost, and no other replica supplied them",
                offsets.start,
                offsets.end - 1
            );
            let advice = "check the disks, and the groups that had read that far; this is \
                          reported until the broker restarts";
            section.add(Severity::Warning, format!("{place} {partition}"), what, advice);
        }
    }
    if report.repairs > 0 {
        let what = format!(
            "has repaired damage from other replicas since it started (repairs: {}, bytes: {})",
            report.repairs, report.fetched_bytes
        );
        let advice = "if you removed segments to free space, use `ottla trim` instead; otherwise \
                      its disk may be failing: check the kernel log, and run `ottla scrub`";
        section.add(Severity::Warning, place, what, advice);
    }
}

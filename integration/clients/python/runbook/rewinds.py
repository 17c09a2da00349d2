"""Records are read again after a bad deployment."""

import json
import time
from functools import partial
from typing import Any

from audit import read
from cluster import eventually, expect
from ledger import Rewind
from procedures import procedure
from shop import SINK, Shop


@procedure()
def rewind_of_a_group_and_a_queue(shop: Shop) -> None:
    """They repeat all that the command has announced, and the audit excuses nothing else."""
    since = time.time_ns() // 1_000_000
    shop.work()
    for group in "counters", "workers":
        result = shop.cluster.attempt(f"rewind {group} --to {since} --yes")
        assert result.returncode != 0 and "stop the members" in result.stderr, result
    shop.stop_applications()
    rewinds: list[Rewind] = []
    for group in "counters", "workers":
        command = f"rewind {group} --to {since} --output json"
        preview = eventually(partial(unobstructed, shop, command))
        done = json.loads(shop.cluster.run(f"{command} --yes"))
        assert done["offsets"] == preview["offsets"], (preview, done)
        for it in done["offsets"]:
            assert group == "counters" or it["skipped"] == 0, f"delayed jobs are skipped: {it}"
            rewinds.append(Rewind(it["topic"], it["partition"], it["newOffset"], time.time()))
    shop.ledger.rewinds += rewinds
    shop.move_to(shop.cluster)

    def expect_repeats() -> None:
        for rewind in rewinds:
            new = shop.ledger.keys(rewind.topic, "sent", since / 1_000)
            confirmed = shop.ledger.events(rewind.topic, "confirmed")
            earlier = {it.key for it in confirmed if it.time < rewind.time}
            missing = (new & earlier) - shop.ledger.keys(rewind.topic, "processed", rewind.time)
            expect(not missing, f"not processed again: {missing}")

    eventually(expect_repeats)


def unobstructed(shop: Shop, command: str) -> Any:
    """The preview, once the members have left."""
    preview = json.loads(shop.cluster.run(f"{command} --dry-run"))
    expect(not preview["obstacle"], preview)
    return preview


@procedure()
def rewind_of_a_sink(shop: Shop) -> None:
    """The rows since some time are wrong. The operator deletes them, and has them written again."""
    for uses_kafkas_tool in False, True:
        # Otherwise the time could precede rows that are still being written again.
        shop.work()
        since = time.time_ns() // 1_000_000
        shop.work()
        shop.cluster.http("PUT", f"{SINK}/stop")
        worker = f"--url http://{shop.cluster.nodes[0].http_address}"
        login = "--user operator:secret" if shop.host.is_strict else ""
        command = f"rewind --sink warehouse --to {since} --output json {worker} {login}"
        (row,) = json.loads(shop.host.run(f"{command} --dry-run"))["offsets"]
        payments = eventually(lambda: read(shop.clients(), ["payments"]))["payments"]
        rows = set(shop.sql("SELECT id FROM payments"))
        wrong = [it for it in payments if it.offset >= row["newOffset"] and it.key in rows]
        assert wrong[-1].offset + 1 == row["oldOffset"], (wrong, row)
        keys = ",".join(it.key for it in wrong)
        shop.sql(f"DELETE FROM payments WHERE id = ANY('{{{keys}}}')")
        if uses_kafkas_tool:
            reset = f"--reset-offsets --topic payments --to-offset {row['newOffset']} --execute"
            shop.cluster.run(f"consumer-groups --group connect-warehouse {reset}")
        else:
            assert json.loads(shop.host.run(f"{command} --yes"))["offsets"] == [row]
        shop.cluster.http("PUT", f"{SINK}/resume")

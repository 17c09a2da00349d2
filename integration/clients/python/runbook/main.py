"""The runbook test: takes one shop through procedures and slips, with an audit after each.

Without named procedures, the seed chooses them and their order. An odd seed runs one node, and an
even seed three. It fixes the operator's choices, but not the timing of the processes.
"""

import argparse
import os
import time
from contextlib import closing
from pathlib import Path

import advice  # noqa: F401 (registers its procedures)
import growth  # noqa: F401 (registers its procedure)
import lasting  # noqa: F401 (registers its procedures)
import outages  # noqa: F401 (registers its procedures)
import rewinds  # noqa: F401 (registers its procedures)
import standby  # noqa: F401 (registers its procedures)
from audit import Audit
from cluster import Host, enter_mount_namespace
from procedures import PROCEDURES
from shop import Database, Shop

PROCEDURES_PER_SEED = 6


def run(shop: Shop, names: list[str]) -> None:
    shop.open()
    shop.work()
    audit = Audit(shop)
    audit.run()
    for name in names:
        print(time.strftime("%T"), name, flush=True)
        PROCEDURES[name].run(shop)
        shop.work()
        audit.run()
    for log in shop.host.home.glob("*.log"):
        assert "panicked" not in log.read_text(errors="replace"), f"a panic in {log.name}"
    print(f"{len(audit.found - audit.lost)} records found, and {len(audit.lost)} lost as announced")
    print(f"each payment has one row, and {len(audit.orphans)} rows have no payment as announced")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ottla", required=True)
    parser.add_argument("--home", required=True, type=Path, help="an empty directory")
    parser.add_argument("--ports", required=True, help="free ports, separated by commas")
    parser.add_argument("--psql", required=True)
    parser.add_argument("--database-port", required=True, type=int)
    parser.add_argument("--seed", required=True, type=int)
    strict = "use small disks, dedicated controllers and an authorizer"
    parser.add_argument("--strict", action="store_true", help=strict)
    parser.add_argument("names", nargs="*", help=", ".join(PROCEDURES))
    options = parser.parse_args()
    if options.strict:
        enter_mount_namespace()
    size = 1 if options.seed % 2 else 3
    possible = [name for name, it in PROCEDURES.items() if size in it.sizes]
    if not set(options.names) <= set(possible):
        parser.error(f"the procedures for this seed are {', '.join(possible)}")
    seeded = [name for name in possible if PROCEDURES[name].is_seeded]
    ports = [int(port) for port in options.ports.split(",")]
    program = os.path.abspath(options.ottla)
    with closing(Host(program, options.home, ports, options.strict)) as host:
        shop = Shop(host, Database(options.psql, options.database_port), size, options.seed)
        run(shop, options.names or shop.random.sample(seeded, PROCEDURES_PER_SEED))
    print(f"{sum(os.times()[:4]):.0f} CPU seconds")


if __name__ == "__main__":
    main()

"""Exercises a ZooKeeper server with kazoo. It also passes against Apache ZooKeeper 3.8.4.

Usage: zookeeper_recipes.py ADDRESS. The script prints "restart", and then expects the server to be
killed and started again.
"""

import queue
import sys
import threading
from collections.abc import Callable
from contextlib import suppress

from kazoo import exceptions
from kazoo.client import KazooClient
from kazoo.protocol.states import KazooState, WatchedEvent
from kazoo.security import make_digest_acl

WAIT = 60


def connect() -> KazooClient:
    client = KazooClient(hosts=sys.argv[1], timeout=30)
    client.start(timeout=WAIT)
    return client


def fails(error: type[Exception], call: Callable[[], object]) -> None:
    with suppress(error):
        call()
        raise AssertionError(f"no {error.__name__}")


def nodes(zk: KazooClient) -> None:
    zk.create("/a/b", b"one", makepath=True)
    fails(exceptions.NodeExistsError, lambda: zk.create("/a/b"))
    fails(exceptions.NotEmptyError, lambda: zk.delete("/a"))
    fails(exceptions.BadVersionError, lambda: zk.set("/a/b", b"", version=3))
    fails(exceptions.NoNodeError, lambda: zk.get("/a/c"))
    stat = zk.set("/a/b", b"x" * 1_000_000, version=0)
    assert (stat.version, stat.dataLength) == (1, 1_000_000) and stat.mzxid > stat.czxid
    assert zk.get("/a/b") == (b"x" * 1_000_000, stat)
    zk.delete("/a/b")
    path, stat = zk.create("/a/n-", None, sequence=True, ephemeral=True, include_data=True)
    assert (path, stat.ephemeralOwner) == ("/a/n-0000000001", zk.client_id[0])
    assert zk.get(path)[0] is None and zk.sync("/a") == "/a"
    fails(exceptions.NoChildrenForEphemeralsError, lambda: zk.create(path + "/child"))
    names, stat = zk.get_children("/a", include_data=True)
    assert (names, stat.cversion, stat.numChildren) == (["n-0000000001"], 3, 1)


def multi(zk: KazooClient) -> None:
    failing = zk.transaction()
    failing.create("/m")
    failing.check("/m", 7)
    failing.delete("/m")
    errors = [type(error).__name__ for error in failing.commit()]
    assert errors == ["RolledBackError", "BadVersionError", "RuntimeInconsistency"], errors
    assert zk.exists("/m") is None
    with zk.transaction() as transaction:
        transaction.create("/m")
        transaction.set_data("/m", b"both", version=0)
    assert zk.get("/m")[0] == b"both"


def acls(zk: KazooClient, stranger: KazooClient) -> None:
    zk.add_auth("digest", "user:secret")
    zk.create("/private", b"mine", acl=[make_digest_acl("user", "secret", all=True)])
    stranger.add_auth("digest", "user:guess")
    fails(exceptions.NoAuthError, lambda: stranger.get("/private"))
    fails(exceptions.NoAuthError, lambda: stranger.set("/private", b""))
    fails(exceptions.NoAuthError, lambda: stranger.create("/private/child"))
    assert zk.get("/private")[0] == b"mine"
    assert zk.set_acls("/private", zk.get_acls("/")[0]).aversion == 1
    assert stranger.get("/private")[0] == b"mine"


def lock(clients: list[KazooClient]) -> None:
    def count(zk: KazooClient) -> None:
        for _ in range(20):
            with zk.Lock("/lock"):
                zk.set("/count", zk.get("/count")[0] + b".")

    clients[0].create("/count")
    threads = [threading.Thread(target=count, args=[zk]) for zk in clients]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(clients[0].get("/count")[0]) == 20 * len(clients)


def election(zk: KazooClient) -> None:
    leaders: queue.Queue[str] = queue.Queue()

    def run(client: KazooClient, name: str) -> None:
        def lead() -> None:
            leaders.put(name)
            threading.Event().wait()

        candidate = client.Election("/election", name)
        threading.Thread(target=candidate.run, args=[lead], daemon=True).start()

    first = connect()
    run(first, "first")
    assert leaders.get(timeout=WAIT) == "first"
    run(zk, "second")
    first.stop()
    assert leaders.get(timeout=WAIT) == "second"


def restart(zk: KazooClient, other: KazooClient) -> None:
    states: queue.Queue[str] = queue.Queue()
    zk.add_listener(states.put)
    for result in [zk.create_async(f"/a/{number}", b"x" * 9_000) for number in range(600)]:
        result.get(timeout=WAIT)
    session, before = zk.client_id, zk.get_children("/a", include_data=True)
    print("restart", flush=True)
    assert [states.get(timeout=WAIT) for _ in range(2)] == [KazooState.SUSPENDED, KazooState.CONNECTED]
    after = zk.get_children("/a", include_data=True)
    assert (zk.client_id, sorted(after[0]), after[1]) == (session, sorted(before[0]), before[1])

    events: queue.Queue[WatchedEvent] = queue.Queue()
    assert other.retry(other.exists, "/a/n-0000000001", watch=events.put)
    zk.stop()
    assert events.get(timeout=WAIT).type == "DELETED"


def main() -> None:
    zk, other = connect(), connect()
    assert zk.command(b"ruok") == "imok" and "Mode: standalone" in zk.command(b"srvr")
    nodes(zk)
    multi(zk)
    acls(zk, other)
    lock([zk, other, connect()])
    election(other)
    restart(zk, other)
    print("passed", flush=True)


main()

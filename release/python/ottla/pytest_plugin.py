"""The fixture `ottla` and the marker of the same name. pytest loads this module by itself."""

import sys
from collections.abc import Iterator

import pytest

from . import Broker


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "ottla(settings): a dict of settings for the test's broker")


@pytest.fixture
def ottla(request: pytest.FixtureRequest) -> Iterator[Broker]:
    """A new, empty broker for this test, with `bootstrap_servers` and `http_url`."""
    settings: dict[str, object] = {}
    # A test's marker wins over that of its class or module.
    for marker in reversed(list(request.node.iter_markers("ottla"))):
        if len(marker.args) != 1 or marker.kwargs:
            pytest.fail('the marker takes one dict: @pytest.mark.ottla({"num.partitions": 3})')
        settings.update(marker.args[0])
    with Broker(settings) as broker:
        yield broker
    # pytest shows this if the test has failed.
    sys.stderr.write(broker.log())

"""The worker of deploy/keda/worker.yaml has the time to finish its tasks when it is scaled away."""

import re
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).parents[3]


@pytest.mark.parametrize("file", ["deploy/keda/worker.yaml", "docs/autoscaling.md"])
def test_the_grace_period_is_above_the_longest_task(file):
    text = (REPOSITORY / file).read_text()
    grace = re.search(r"terminationGracePeriodSeconds: (\d+)", text)
    longest = re.search(r"up to (\d+) seconds", text)
    assert grace, "Kubernetes would kill the worker after 30 seconds"
    assert longest, "the example does not say how long its tasks take"
    assert int(grace[1]) > int(longest[1])

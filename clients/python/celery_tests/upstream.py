"""Runs the integration tests of Celery's source package on Queen, with Redis as the control.

Both runs have a Redis of their own for results. `REDIS_BIN` names the server, and `CELERY_TESTS`
can hold an expression for pytest's `-k`.
"""

import os
import subprocess
import sys
import tarfile
from contextlib import ExitStack
from xml.etree import ElementTree

import celery
from rig import HERE, environment, free_ports, kill, until

from queen_client.testing import running_broker

FILES = [f"t/integration/test_{name}.py" for name in ("tasks", "canvas", "inspect")]
LIMIT = 50 * 60
# The tests that pass only on Redis, each with the words by which the guide explains that.
DIFFERENCES = {"test_Inspect::test_scheduled": "`inspect scheduled`"}


def download(directory):
    options = ["--quiet", "--no-deps", "--no-binary", "celery", "--dest", directory]
    subprocess.run([sys.executable, "-m", "pip", "download", *options, f"celery=={celery.__version__}"], check=True)
    with tarfile.open(directory / f"celery-{celery.__version__}.tar.gz") as archive:
        archive.extractall(directory, filter="data")
    return directory / f"celery-{celery.__version__}"


def start(stack, command, log, **options):
    with log.open("w") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True, **options)
    stack.callback(kill, process)
    return process


def start_tests(stack, source, directory, queen_url):
    directory.mkdir()
    port, log = str(free_ports(1)[0]), directory / "redis.log"
    start(stack, [os.environ["REDIS_BIN"], "--bind", "127.0.0.1", "--port", port, "--save", ""], log, cwd=directory)
    until(lambda: "Ready to accept connections" in log.read_text())
    redis = f"redis://127.0.0.1:{port}"
    variables = environment(TEST_BROKER=queen_url or redis, TEST_BACKEND=redis, REDIS_HOST="127.0.0.1", REDIS_PORT=port)
    command = [sys.executable, "-m", "pytest", "-v", "--tb=short", "-p", "celery.contrib.pytest", *FILES]
    command += ["--timeout=300", f"--junitxml={directory}/report.xml", "-k", os.environ.get("CELERY_TESTS", "")]
    command += ["-p", "upstream_reruns"]
    variables["WORKER_LOGLEVEL"] = "INFO"
    command += ["-p", "queen_client.celery"] if queen_url else []
    return start(stack, command, directory / "pytest.log", cwd=source, env=variables)


def passed(directory):
    outcomes = {}
    for case in ElementTree.parse(directory / "report.xml").iter("testcase"):
        name = f"{case.get('classname').rpartition('.')[2]}::{case.get('name')}"
        # Of a test that was run again, the last run counts.
        outcomes[name] = not any(child.tag in ("failure", "error", "skipped") for child in case)
    names = {name for name, has_passed in outcomes.items() if has_passed}
    print(f"{directory.name}: {len(names)} of {len(outcomes)} passed; see {directory / 'pytest.log'}")
    return names


def test_whatever_passes_on_redis_passes_on_queen(tmp_path):
    source = download(tmp_path)
    with ExitStack() as stack:
        url = stack.enter_context(running_broker()).replace("http://", "queen://")
        runs = [start_tests(stack, source, tmp_path / name, it) for name, it in (("redis", None), ("queen", url))]
        for run in runs:
            run.wait(LIMIT)
    control, own = passed(tmp_path / "redis"), passed(tmp_path / "queen")
    assert len(control) >= (1 if "CELERY_TESTS" in os.environ else 200)
    assert control - own == control & DIFFERENCES.keys()


def test_the_guide_explains_each_difference():
    guide = (HERE / "../../../docs/celery.md").read_text()
    assert [words for words in DIFFERENCES.values() if words not in guide] == []

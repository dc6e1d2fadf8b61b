"""Runs the integration tests from kafka-python's source archive against a node."""

import hashlib
import os
import subprocess
import sys
import tarfile
from xml.etree import ElementTree

import pytest

pytestmark = pytest.mark.slow

VERSION = "3.0.13"
SHA256 = "27161a9f5e0620eb6ec88324e0b3bd16e86d85d204bd29f8b5e8da351f6d11d0"
KAFKA_VERSION = "2.3.0"

# The tests start no Kafka of their own here, but import these classes, which the archive lacks.
SERVICES = """
class ExternalService:
    def __init__(self, host, port):
        self.host, self.port = host, port


SpawnedService = None
"""

EXPECTED_FAILURES = {
    "producer": {
        "test_transactional_producer_offsets": "It expects a stored leader epoch.",
    },
    "consumer": {
        "test_kafka_version_infer": "The advertised API versions match no Kafka release.",
        "test_kafka_consumer_unsupported_encoding": "It expects a compressed Fetch response.",
    },
    "admin": {
        "test_create_describe_delete_acls": "There are no ACLs.",
        "test_describe_configs_broker_resource_returns_configs": "Brokers have no config advertised.listeners.",
        "test_elect_leaders": "ElectLeaders is not supported.",
        "test_alter_replica_log_dirs": "AlterReplicaLogDirs is not supported.",
    },
}
PASSES = {"producer": 16, "consumer": 14, "admin": 12}


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    home = tmp_path_factory.mktemp("kafka-python")
    download = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--no-binary", "kafka-python", "--dest", home]
    subprocess.run([*download, f"kafka-python=={VERSION}"], check=True, timeout=300)
    path = home / f"kafka_python-{VERSION}.tar.gz"
    assert hashlib.sha256(path.read_bytes()).hexdigest() == SHA256
    with tarfile.open(path) as archive:
        archive.extractall(home)
    root = home / f"kafka_python-{VERSION}"
    (root / "test" / "__init__.py").touch()
    (root / "test" / "service.py").write_text(SERVICES)
    (root / "servers" / KAFKA_VERSION / "kafka-bin").mkdir(parents=True)
    # test_group uses a session timeout below the broker's minimum.
    tests = root / "test" / "integration" / "test_consumer_integration.py"
    timeouts = "session_timeout_ms={}, request_timeout_ms={}"
    tests.write_text(tests.read_text().replace(timeouts.format(3000, 4000), timeouts.format(6000, 7000)))
    return root


@pytest.mark.parametrize("suite", EXPECTED_FAILURES)
def test_only_the_expected_tests_fail(broker, source, tmp_path, suite):
    report = tmp_path / "report.xml"
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "--show-capture=no", "--timeout=120", f"--junitxml={report}"]
    environment = os.environ | {"KAFKA_URI": f"kafka://{broker.bootstrap}", "KAFKA_VERSION": KAFKA_VERSION}
    done = subprocess.run([*command, f"test/integration/test_{suite}_integration.py"], cwd=source, env=environment, timeout=900)
    assert done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED)

    cases = [(case.get("name"), {child.tag for child in case}) for case in ElementTree.parse(report).iter("testcase")]
    assert {name for name, tags in cases if tags & {"failure", "error"}} == set(EXPECTED_FAILURES[suite])
    # The suites skip the tests for other Kafka versions, but also those whose codec is not installed.
    assert sum(not tags & {"failure", "error", "skipped"} for _, tags in cases) == PASSES[suite]

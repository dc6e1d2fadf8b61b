"""Airflow and celery-exporter, switched as the guide says, through a leader kill and an outage."""

import json
import re
import signal
import sqlite3
import time
from contextlib import closing
from http.client import HTTPConnection

from faults import is_leader, nodes  # noqa: F401
from rig import HERE, PATIENCE, free_ports, kill, until

# Longer than the default lease.
OUTAGE = 35
TASKS = ["failover", "last", "left", "outage", "right"]
DAG = """
import datetime, json, pathlib, time
from airflow.sdk import DAG, task

HOME = pathlib.Path(__file__).parent.parent

def run(name):
    with open(HOME / "journal", "a") as journal:
        journal.write(json.dumps({"name": name, "event": "start"}) + "\\n")
    while name in ("failover", "outage") and not (HOME / name).exists():
        time.sleep(0.1)

def step(name):
    return task(run, task_id=name)(name)

with DAG("faults", schedule="@once", start_date=datetime.datetime(2020, 1, 1), is_paused_upon_creation=False):
    step("failover") >> [step("left"), step("right")] >> step("outage") >> step("last")
"""


def from_guide(*names):
    guide = (HERE / "../../../docs/celery.md").read_text()
    exported = dict(re.findall(r"^export (\w+)=(\S+)", guide, re.MULTILINE))
    return {name: exported[name] for name in names}


def switch(site):
    return from_guide("CELERY_LOADER") | {"QUEEN_URL": ",".join(site.urls), "QUEEN_TOKEN": site.token}


def page(port, path):
    """Empty until the server responds with success."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=PATIENCE)) as connection:
        try:
            connection.request("GET", path)
        except ConnectionRefusedError:
            return ""
        response = connection.getresponse()
        return response.read().decode() if response.status == 200 else ""


def start_airflow(site):
    home, [port] = site.directory, free_ports(1)
    (home / "dags").mkdir()
    (home / "dags/pipeline.py").write_text(DAG)
    variables = switch(site) | from_guide("AIRFLOW__CELERY__BROKER_URL", "AIRFLOW__CELERY__OPERATION_TIMEOUT")
    variables |= {
        "AIRFLOW_HOME": str(home),
        "AIRFLOW__API__BASE_URL": f"http://127.0.0.1:{port}",
        "AIRFLOW__API_AUTH__JWT_SECRET": "test" * 16,
        "AIRFLOW__CELERY__EXTRA_CELERY_CONFIG": json.dumps({"worker_send_task_events": True}),
        "AIRFLOW__CELERY__RESULT_BACKEND": f"db+sqlite:///{home}/results.db",
        # The scheduler then sends parallel tasks from forked processes.
        "AIRFLOW__CELERY__SYNC_PARALLELISM": "2",
        "AIRFLOW__CELERY_BROKER_TRANSPORT_OPTIONS__NAMESPACE": site.name,
        "AIRFLOW__CORE__EXECUTION_API_SERVER_URL": f"http://127.0.0.1:{port}/execution/",
        "AIRFLOW__CORE__EXECUTOR": "CeleryExecutor",
        "AIRFLOW__CORE__HOSTNAME_CALLABLE": "socket.gethostname",
        "AIRFLOW__CORE__LOAD_EXAMPLES": "false",
        "AIRFLOW__OPERATORS__DEFAULT_QUEUE": site.name,
        "OTEL_SDK_DISABLED": "true",
        "SCARF_ANALYTICS": "false",
    }

    def airflow(command):
        return site.python("-m", "airflow", *command.split(), **variables)

    for command in ("db migrate", "dags reserialize"):
        assert airflow(command).wait(2 * PATIENCE) == 0
    airflow(f"api-server --apps execution --host 127.0.0.1 --port {port} --workers 1")
    worker = airflow("celery worker --skip-serve-logs --concurrency 2")
    until(lambda: page(port, "/execution/health"))
    return worker, airflow("scheduler --skip-serve-logs")


def start_exporter(site):
    [port] = free_ports(1)
    options = f"--broker-url queen:// --broker-transport-option namespace={site.name} --host 127.0.0.1 --port {port}"
    # The package installs no command.
    site.python("-c", "from src.cli import cli; cli()", *options.split(), **switch(site))
    until(lambda: page(port, "/health"))
    return port


def metric(port, name):
    return sum(map(float, re.findall(rf"^celery_{name}{{.*}} (\S+)$", page(port, "/metrics"), re.MULTILINE)))


def query(site, statement):
    with closing(sqlite3.connect(site.directory / "airflow.db", timeout=PATIENCE)) as database:
        return database.execute(statement).fetchall()


def test_a_dag_finishes_through_a_leader_kill_and_an_outage(nodes, new_site, request):  # noqa: F811
    site = new_site(list(nodes))
    # After a failure, a task's process could otherwise outlive its worker.
    request.addfinalizer(lambda: [site.open(name) for name in TASKS])
    exporter = start_exporter(site)
    worker, scheduler = start_airflow(site)
    site.wait("failover")
    kill(nodes.pop(until(lambda: next(filter(is_leader, nodes), None))))
    site.open("failover")

    site.wait("outage")
    for node in nodes.values():
        node.send_signal(signal.SIGSTOP)
    time.sleep(OUTAGE)
    succeeded = metric(exporter, "task_succeeded_total")
    for node in nodes.values():
        node.send_signal(signal.SIGCONT)
    until(lambda: site.app.control.ping(limit=1, timeout=5))
    site.open("outage")

    until(lambda: query(site, "SELECT 1 FROM dag_run WHERE state IN ('success', 'failed')"))
    runs = query(site, "SELECT task_id, state, try_number FROM task_instance ORDER BY task_id")
    assert runs == [(name, "success", 1) for name in TASKS]
    assert sorted(row["name"] for row in site.journal()) == TASKS
    site.drain()
    until(lambda: metric(exporter, "task_succeeded_total") > succeeded and metric(exporter, "worker_up") == 1)
    assert site.token not in page(exporter, "/health")
    assert (worker.poll(), scheduler.poll()) == (None, None)

"""The slow tests of examples/django_celery, on three nodes that are set up as the guide says."""

import json
import lzma
import sqlite3
import subprocess
import sys
from collections import Counter, defaultdict
from contextlib import closing
from http.client import HTTPConnection

import pytest
from faults import is_leader, nodes  # noqa: F401
from rig import HERE, PATIENCE, environment, free_ports, kill, queen, token, until

from queen_client import Client

ROOT = HERE.parents[2]
EXAMPLE = ROOT / "examples/django_celery"
FLIGHTS = ROOT / "data/flights-2013-01.jsonl.xz"
MANAGE = EXAMPLE / "manage.py"
CELERY = ("-m", "celery", "-A", "logbook")
CONCURRENCY = 3
PREFETCH = 4 * CONCURRENCY


class Project:
    def __init__(self, directory, cluster):
        self.directory = directory
        self.nodes = cluster
        self.processes = {}
        self.admin_token = token("--role", "admin")
        self.admin = Client(list(cluster), self.admin_token)
        self.token = token("--grant", "produce,consume queue=celery*", "--grant", "write kv=celery")
        self.variables = environment(QUEEN_URL=",".join(cluster), QUEEN_TOKEN=self.token)
        self.variables["PYTHONPATH"] += f":{EXAMPLE}"

    def set_up(self):
        admin = {"QUEEN_URL": self.variables["QUEEN_URL"], "QUEEN_TOKEN": self.admin_token}
        queen("apply", HERE.parent / "examples/on_celery/queues.toml", **admin)
        self.run("-m", "queen_client.celery", **admin)
        self.run(MANAGE, "migrate")

    def run(self, *arguments, **variables):
        options = {"env": self.variables | variables, "cwd": self.directory, "timeout": PATIENCE}
        return subprocess.check_output([sys.executable, *arguments], text=True, **options)

    def start(self, name, *arguments, **variables):
        options = {"env": self.variables | variables, "cwd": self.directory, "start_new_session": True}
        with (self.directory / f"{name}.log").open("w") as log:
            self.processes[name] = subprocess.Popen([sys.executable, *arguments], stdout=log, stderr=log, **options)
        return self.processes[name]

    def worker(self, name, *arguments):
        return self.start(name, *CELERY, "worker", f"-c{CONCURRENCY}", "-n", name, "-I", "flights_probe", *arguments)

    def log(self, name):
        return (self.directory / f"{name}.log").read_text()

    def query(self, sql):
        with closing(sqlite3.connect(self.directory / "logbook.sqlite3", PATIENCE)) as database:
            return database.execute(sql).fetchall()

    def wait_for_entries(self, count):
        """Only a stall times out."""
        for step in [*range(0, count, 100), count]:
            until(lambda step=step: self.query("SELECT count(*) FROM logbook_entry")[0][0] >= step)

    def probe(self, request):
        """Returns the flight whose run has taken the request."""
        (self.directory / request).touch()
        return until(lambda: next(self.directory.glob(f"{request}.*"), None)).suffix[1:]

    def get(self, path, **query):
        return self.admin.request("GET", f"/api/v1/{path}", query=query)

    def kill_leader(self):
        kill(self.nodes[until(lambda: next(filter(is_leader, self.nodes), None))])

    def close(self):
        for name, process in self.processes.items():
            kill(process)
            print(f"--- {name}\n{self.log(name)[-3000:]}")
        self.admin.close()


@pytest.fixture
def project(tmp_path, nodes):  # noqa: F811
    with closing(Project(tmp_path, nodes)) as project:
        project.set_up()
        yield project


def expected_logbooks():
    """For each aircraft, its flights in order, each with the total miles after it."""
    logbooks, miles = defaultdict(list), Counter()
    for row in map(json.loads, lzma.decompress(FLIGHTS.read_bytes()).splitlines()):
        if row["dep_time"] != "NA":
            flight = "{carrier}-{flight}-{year}-{month}-{day}-{origin}-{sched_dep_time}".format_map(row)
            miles[row["tailnum"]] += int(row["distance"])
            logbooks[row["tailnum"]].append((flight, miles[row["tailnum"]]))
    return logbooks


def check_journal(journal, logbooks):
    """Fails if runs overlap or are out of order. Returns the workers that ran each flight."""
    running, order, workers = {}, defaultdict(list), defaultdict(list)
    for event, worker, aircraft, flight in map(str.split, journal.splitlines()):
        if event == "killed":
            running = {aircraft: run for aircraft, run in running.items() if run[0] != worker}
        elif event == "end":
            assert running.pop(aircraft) == (worker, flight)
        else:
            assert aircraft not in running, f"{flight} overlaps {running[aircraft]}"
            running[aircraft] = (worker, flight)
            workers[flight].append(worker)
            if order[aircraft][-1:] != [flight]:
                order[aircraft].append(flight)
    assert not running
    for aircraft, entries in logbooks.items():
        assert order[aircraft] == [flight for flight, _ in entries]
    return workers


def test_flights_stay_in_order_through_a_leader_kill_and_a_worker_kill(project):
    logbooks, journal = expected_logbooks(), project.directory / "journal"
    total = sum(map(len, logbooks.values()))
    followed = [flight for entries in logbooks.values() for flight, _ in entries[:-3]]
    (project.directory / "followed").write_text("\n".join(followed))
    survivor = project.worker("survivor@test")
    victim = project.worker("victim@test")
    sender = project.start("sender", MANAGE, "send_flights", FLIGHTS)

    # The leader dies while tasks are being sent, and one run lasts through the election.
    spanning = project.probe("before-survivor@test")
    project.wait_for_entries(total // 50)
    assert sender.poll() is None
    project.kill_leader()
    project.wait_for_entries(total // 5)
    (project.directory / f"before-survivor@test.{spanning}").unlink()
    retried = project.probe("fail")

    # The worker dies with one run before its commit, and one between its commit and its ack.
    interrupted = {project.probe("before-victim@test"), project.probe("after-victim@test")}
    kill(victim)
    with journal.open("a") as file:
        file.write("killed victim@test - -\n")
    replacement = project.worker("replacement@test")

    project.wait_for_entries(total)
    assert sender.wait(PATIENCE) == 0
    assert int(project.run(MANAGE, "miles", "N14228")) == logbooks["N14228"][-1][1]
    until(lambda: project.get("resources/queues/celery/depth", group="celery", limit=1)["pending"] == 0)
    for worker in (survivor, replacement):
        worker.terminate()
        assert worker.wait(PATIENCE) == 0

    workers = check_journal(journal.read_text(), logbooks)
    recorded = defaultdict(list)
    for aircraft, flight, miles in project.query("SELECT aircraft, flight, total_miles FROM logbook_entry ORDER BY id"):
        recorded[aircraft].append((flight, miles))
    assert recorded == logbooks
    assert project.get("dlq", queue="celery")["messages"] == []

    # Apart from the retry, only the killed worker's unacked tasks ran again.
    assert len(workers.pop(retried)) > 1
    repeated = {flight for flight, names in workers.items() if len(names) > 1}
    assert interrupted - {retried} <= repeated and len(repeated) <= PREFETCH
    assert all(workers[flight][:-1] == ["victim@test"] for flight in repeated)


class Flower:
    def __init__(self, project):
        [self.port] = free_ports(1)
        address = ("--address=127.0.0.1", f"--port={self.port}")
        project.start("flower", *CELERY, "flower", *address, FLOWER_UNAUTHENTICATED_API="true")
        until(self.is_listening)

    def is_listening(self):
        try:
            return self.request("GET", "tasks") is not None
        except ConnectionRefusedError:
            return False

    def request(self, method, path, body=None):
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)) as connection:
            connection.request(method, f"/api/{path}", body and json.dumps(body))
            response = connection.getresponse()
            assert response.status == 200, response.read()
            return json.load(response)

    def send(self, task, *args, **options):
        return self.request("POST", f"task/send-task/logbook.tasks.{task}", {"args": args, **options})["task-id"]

    def wait(self, task_id, state):
        return until(lambda: self.request("GET", f"tasks?state={state}").get(task_id))

    def wait_for_beats(self):
        path = "tasks?state=SUCCESS&taskname=logbook.tasks.log_progress"
        known = len(self.request("GET", path))
        # The first may have been sent before this call.
        until(lambda: len(self.request("GET", path)) >= known + 2)


def test_beat_flower_and_results_work_through_a_leader_kill(project):
    project.run(MANAGE, "makemigrations", "--check")
    # Flower itself turns on the worker's events.
    project.worker("worker@test", "-l", "INFO")
    project.start("beat", *CELERY, "beat")
    flower = Flower(project)
    flower.wait_for_beats()
    assert "0 flights are recorded" in project.log("worker@test")

    (project.directory / "followed").write_text("stuck")
    (project.directory / "before-worker@test").touch()
    stuck, waiting, kept = (
        flower.send("record_flight", "N1", flight, miles)
        for flight, miles in [("stuck", 1), ("waiting", 10), ("kept", 100)]
    )
    flower.wait(stuck, "STARTED")
    caller = project.start("caller", MANAGE, "miles", "N1")
    until(lambda: sum("N1" in row["partition"] for row in project.get("messages", queue="celery")["messages"]) == 4)

    project.kill_leader()
    flower.wait_for_beats()
    assert until(lambda: flower.request("GET", "workers?status=1").get("worker@test"))
    until(lambda: "conf" in flower.request("GET", "workers?refresh=1").get("worker@test", {}))
    details = "workers?refresh=1&workername=worker@test"
    until(lambda: stuck in str(flower.request("GET", details)["worker@test"].get("active")))
    assert project.token not in str(flower.request("GET", "workers"))

    delayed = flower.send("record_flight", "N1", "delayed", 1000, countdown=3600)
    until(lambda: project.get("timers/celery")["rows"])
    flower.request("POST", f"task/revoke/{delayed}")
    until(lambda: not project.get("timers/celery")["rows"])

    flower.request("POST", f"task/revoke/{waiting}")
    flower.request("POST", f"task/revoke/{stuck}?terminate=true")
    flower.wait(stuck, "REVOKED")
    flower.wait(waiting, "REVOKED")
    assert flower.wait(kept, "SUCCESS")["worker"] == "worker@test"
    assert caller.wait(PATIENCE) == 0
    assert project.log("caller").split()[-1] == "100"
    assert project.query("SELECT flight FROM logbook_entry") == [("kept",)]

"""Real Celery workers, whose token has only `produce`, `consume` and one KV namespace."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
import uuid
from contextlib import ExitStack, suppress
from pathlib import Path

import shop

from queen_client import Client
from queen_client.celery._broker import Broker
from queen_client.celery._settings import Settings
from queen_client.celery._setup import declare_ephemeral

PATIENCE = 90
HERE = Path(__file__).parent
AUTH = {"JWT_ENABLED": "true", "JWT_SECRET": "a secret that only these tests use"}


def until(condition):
    end = time.monotonic() + PATIENCE
    while not (value := condition()):
        assert time.monotonic() < end, "timed out"
        time.sleep(0.05)
    return value


def free_ports(count):
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def environment(**variables):
    own = {name: value for name, value in os.environ.items() if not name.startswith(("QUEEN_", "CELERY_"))}
    paths = [str(HERE), str(HERE.parent / "src"), *filter(None, [own.get("PYTHONPATH")])]
    return own | {"PYTHONPATH": os.pathsep.join(paths)} | variables


def queen(*arguments, **variables):
    return subprocess.check_output([os.environ["QUEEN_BIN"], *arguments], env=variables, text=True).strip()


def token(*arguments):
    return queen("token", "create", "--subject", "test", *arguments, **AUTH)


def kill(process):
    """The process must lead a session."""
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


class Site:
    """An application with its own queues and namespace, set up as the guide says."""

    def __init__(self, directory, urls, *, lease=600, is_set_up=True, **settings):
        self.directory = directory
        self.urls = urls
        self.name = name = f"s{uuid.uuid4().hex[:8]}"
        self.admin_token = token("--role", "admin")
        self.token = token("--grant", f"produce,consume queue={name}*", "--grant", f"write kv={name}")
        self.admin = Client(urls, self.admin_token)
        self.processes = []
        self.settings = {
            "broker_url": self.broker_url(self.token),
            "broker_transport_options": {"namespace": name, "lease": lease},
            "task_default_queue": name,
            "result_backend": "rpc://",
            **settings,
        }
        self.app = shop.create(self.settings)
        if is_set_up:
            text = (HERE.parent / "examples/on_celery/queues.toml").read_text()
            file = directory / "queues.toml"
            file.write_text(text.replace("queues.celery", f"queues.{name}").replace('"celery.', f'"{name}.'))
            queen("apply", file, QUEEN_URL=urls[0], QUEEN_TOKEN=self.admin_token)
            declare_ephemeral(Broker(Settings(tuple(urls), self.admin_token, name)))

    def broker_url(self, token):
        return ";".join(url.replace("http://", f"queen://:{token}@") for url in self.urls)

    def send(self, task, *args, kwargs=None, **options):
        return self.app.tasks[task].apply_async(args, kwargs, **options)

    def python(self, *arguments, **variables):
        variables = environment(SHOP=json.dumps(self.settings), **variables)
        with (self.directory / "log").open("a") as log:
            options = {"cwd": self.directory, "stdout": log, "stderr": log, "start_new_session": True}
            self.processes.append(subprocess.Popen([sys.executable, *arguments], env=variables, **options))
        return self.processes[-1]

    def worker(self, *arguments, pool="prefork", concurrency=2, mingle=False, all_queues=False):
        name = f"w{len(self.processes)}@test"
        arguments += ("-P", pool, "-c", str(concurrency), "-n", name, "-l", "INFO")
        arguments += (() if mingle else ("--without-mingle",)) + (() if all_queues else ("-Q", self.name))
        process = self.python("-m", "celery", "-A", "shop", "worker", *arguments)
        until(lambda: self.journal(name, "ready") or process.poll() is not None)
        assert process.returncode is None
        return process

    def log(self):
        return self._read("log")

    def journal(self, prefix="", event=None):
        rows = [json.loads(line) for line in self._read("journal").split("\n")[:-1]]
        return [row for row in rows if row["name"].startswith(prefix) and event in (None, row["event"])]

    def wait(self, prefix, event="start", count=1):
        until(lambda: len(self.journal(prefix, event)) >= count)
        return self.journal(prefix, event)

    def open(self, gate):
        (self.directory / gate).touch()

    def get(self, path, **query):
        return self.admin.request("GET", f"/api/v1/{path}", query=query)

    def depth(self, suffix=""):
        return self.get(f"resources/queues/{self.name}{suffix}/depth", group="celery", limit=1)

    def drain(self):
        until(lambda: self.depth()["pending"] == 0)

    def timers(self):
        return self.get(f"timers/{self.name}")["rows"]

    def messages(self, task_id):
        rows = self.get("messages", queue=self.name, limit=1000)["messages"]
        return [row for row in rows if row["transactionId"].startswith(task_id)]

    def close(self):
        for process in self.processes:
            kill(process)
        self.admin.close()
        print(self.log()[-6000:])
        assert self.token not in self.log()

    def _read(self, name):
        path = self.directory / name
        return path.read_text() if path.exists() else ""

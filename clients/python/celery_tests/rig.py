"""Real Celery workers, whose token has only `produce`, `consume` and one KV namespace."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
import uuid
from contextlib import ExitStack, contextmanager, suppress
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


class Server:
    """A Queen node, or Redis as the control. It keeps its port and its data through a restart."""

    def __init__(self, kind, directory):
        self.is_queen = kind == "queen"
        self.directory = directory
        [self.port] = free_ports(1)
        self.url = f"{'http' if self.is_queen else 'redis'}://127.0.0.1:{self.port}"
        self.start()

    def start(self, **settings):
        if self.is_queen:
            command, ready = [os.environ["QUEEN_BIN"]], "serving"
        else:
            options = f"--bind 127.0.0.1 --port {self.port} --appendonly yes --appendfsync always"
            command, ready = [os.environ["REDIS_BIN"], *options.split()], "Ready to accept"
        variables = AUTH | {"PORT": str(self.port), "QUEEN_BIND_ADDR": "127.0.0.1", "RUST_LOG": "info"}
        variables |= {"QUEEN_RAFT_DIR": str(self.directory / "data"), "QUEEN_RAFT_DISK_HIGH_PCT": "100"}
        variables |= settings
        path = self.directory / "server.log"
        with path.open("w") as log:
            self.process = subprocess.Popen(command, cwd=self.directory, env=variables, stdout=log, stderr=log)
        until(lambda: ready in path.read_text() or self.process.poll() is not None)
        assert self.process.returncode is None, path.read_text()

    def stop(self):
        self.process.kill()
        self.process.wait()

    @contextmanager
    def stopped(self):
        self.stop()
        try:
            yield
        finally:
            self.start()

    @contextmanager
    def frozen(self):
        self.process.send_signal(signal.SIGSTOP)
        try:
            os.waitpid(self.process.pid, os.WUNTRACED)
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)


class Site:
    """An application with its own queues and namespace, set up as the guide says."""

    def __init__(self, directory, urls, *, lease=600, is_set_up=True, **settings):
        self.directory = directory
        self.urls = urls
        self.name = name = f"s{uuid.uuid4().hex[:8]}"
        self.admin_token = token("--role", "admin")
        self.token = token("--grant", f"produce,consume queue={name}*", "--grant", f"write kv={name}")
        self.is_queen = not urls[0].startswith("redis")
        self.admin = Client(urls, self.admin_token) if self.is_queen else None
        self.processes = []
        self.settings = {
            "broker_url": self.broker_url(self.token),
            "broker_transport_options": {"namespace": name, "lease": lease},
            "task_default_queue": name,
            "result_backend": "rpc://",
            **settings,
        }
        self.app = shop.create(self.settings)
        if is_set_up and self.is_queen:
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

    def worker(self, *arguments, pool="prefork", concurrency=2, mingle=False, all_queues=False, prelude=None):
        name = f"w{len(self.processes)}@test"
        arguments += ("-P", pool, "-c", str(concurrency), "-n", name, "-l", "INFO")
        arguments += (() if mingle else ("--without-mingle",)) + (() if all_queues else ("-Q", self.name))
        program = ("-c", f"{prelude}; import celery.__main__; celery.__main__.main()") if prelude else ("-m", "celery")
        process = self.python(*program, "-A", "shop", "worker", *arguments)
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

    def configure(self, **changes):
        options = {"preset": "recommended", "unorderedSpread": True, **changes}
        self.admin.request("POST", "/api/v1/configure", json={"queue": self.name, "options": options})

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
        if self.admin:
            self.admin.close()
        print(self.log()[-6000:])
        assert self.token not in self.log()

    def _read(self, name):
        path = self.directory / name
        return path.read_text() if path.exists() else ""

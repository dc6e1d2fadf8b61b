"""The supervisor of `python -m queen_client`. It never imports the application, so it has nothing to fork."""

import argparse
import logging
import math
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from typing import NamedTuple

from . import _runner_child
from ._keeper import Keeper, kill_group
from ._runtime import log

_TICK = 0.05
# The shortest time between two starts in one place.
_RESTART_INTERVAL = 1.0


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m queen_client",
        description="Runs workers until SIGTERM or SIGINT, which lets their jobs finish. A second signal kills them.",
    )
    parser.add_argument(
        "targets",
        nargs="+",
        metavar="MODULE:NAME",
        help="a worker, a list of them, or a function that returns one and may be async;"
        " each target has its own processes",
    )
    parser.add_argument("--processes", type=int, default=1, metavar="N", help="processes for each target (default: 1)")
    parser.add_argument(
        "--stop-timeout",
        type=float,
        metavar="SECONDS",
        help="after this time, a stop cancels the jobs, kills what remains, and releases their messages"
        " (default: each worker's stop_timeout)",
    )
    parser.add_argument("--descriptors", type=int, nargs=3, help=argparse.SUPPRESS)
    arguments = parser.parse_intermixed_args()
    for target in arguments.targets:
        module, _, name = target.partition(":")
        if not (module and name):
            parser.error(f"invalid target {target!r}: expected one such as app:worker")
    if not 1 <= arguments.processes <= 1024:
        parser.error("--processes must be from 1 to 1024")
    if not 0 <= (arguments.stop_timeout or 0) < math.inf:
        parser.error("--stop-timeout must be a number of seconds, 0 or more")
    if arguments.descriptors:
        return _runner_child.run(module, name, arguments.stop_timeout, *arguments.descriptors)
    logging.basicConfig(level=logging.INFO, format=_runner_child.LOG_FORMAT)
    return _Supervisor(arguments.stop_timeout).run(arguments.targets * arguments.processes)


def _interpreter_options() -> list[str]:
    """The options that precede `-m`, `-c` or the script on this interpreter's command line."""
    options: list[str] = []
    arguments = iter(sys.orig_argv[1:])
    for argument in arguments:
        if argument in ("-", "--") or not argument.startswith("-"):
            break
        if argument == "--check-hash-based-pycs":
            options += [argument, next(arguments)]
            continue
        # Letters can share one argument, as in `-um`. Those that take a value end it.
        for at, letter in enumerate(argument[1:], 2):
            if letter in "mc":
                return options
            if letter in "WX":
                options += [f"-{letter}", argument[at:] or next(arguments)]
                break
            # A child must not enter the interactive mode when it ends.
            if letter != "i":
                options.append(f"-{letter}")
    return options


class _Child(NamedTuple):
    process: subprocess.Popen[bytes]
    target: str
    started: float
    keeper: Keeper


class _Supervisor:
    def __init__(self, stop_timeout: float | None) -> None:
        self._stop_timeout = stop_timeout
        # The children stop when the pipe closes, also if this process is killed.
        self._lifeline, self._holder = os.pipe()
        self._children: dict[int, _Child] = {}
        # The keepers of processes that have ended.
        self._finishing: list[Keeper] = []
        # The time and the target of each process that is to be started.
        self._starts: list[tuple[float, str]] = []
        self._signals: list[int] = []
        self._is_stopping = False
        self._status = 0

    def run(self, targets: list[str]) -> int:
        # Process 1 receives only the signals that it handles.
        for number in signal.SIGTERM, signal.SIGINT:
            signal.signal(number, lambda number, _: self._signals.append(number))
        self._starts = [(0.0, target) for target in targets]
        while self._children or self._finishing or (self._starts and not self._is_stopping):
            if self._signals:
                self._stop()
            if len(self._signals) > 1:
                self._status = 128 + self._signals[-1]
                for pid in self._children:
                    kill_group(pid)
                self._finishing.clear()
            self._reap()
            for pid, child in self._children.items():
                child.keeper.watch(pid)
            self._finishing = [keeper for keeper in self._finishing if keeper.is_busy()]
            while self._starts and (first := min(self._starts))[0] <= time.monotonic() and not self._is_stopping:
                self._starts.remove(first)
                self._start(first[1])
            time.sleep(_TICK)
        return self._status

    def _start(self, target: str) -> None:
        keeper = Keeper(self._stop_timeout)
        passed = [self._lifeline, keeper.table, keeper.reporter]
        command = [sys.executable, *_interpreter_options(), "-m", "queen_client", target]
        command += ["--descriptors", *map(str, passed)]
        command += [] if self._stop_timeout is None else [f"--stop-timeout={self._stop_timeout}"]
        # In a session of its own, so that Ctrl-C does not interrupt the programs that its jobs have started.
        child = subprocess.Popen(command, pass_fds=passed, start_new_session=True)
        os.close(keeper.reporter)
        self._children[child.pid] = _Child(child, target, time.monotonic(), keeper)
        log.info("started process %d for %s", child.pid, target)

    def _stop(self) -> None:
        if not self._is_stopping:
            self._is_stopping = True
            log.info("stopping: running jobs finish first")
            os.close(self._holder)
            for child in self._children.values():
                child.keeper.stopped_at = time.monotonic()

    def _reap(self) -> None:
        """As process 1, it also reaps orphans."""
        with suppress(ChildProcessError):
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                if ended[0] in self._children:
                    self._ended(self._children.pop(ended[0]), os.waitstatus_to_exitcode(ended[1]))

    def _ended(self, child: _Child, code: int) -> None:
        pid = child.process.pid
        child.process.returncode = code
        child.keeper.finish(pid, code not in _runner_child.EXIT_CODES)
        self._finishing.append(child.keeper)
        if code == _runner_child.FAILED:
            self._status = 1
            self._stop()
        elif code != _runner_child.STOPPED and not self._is_stopping:
            how = f"signal {-code}" if code < 0 else f"exit code {code}"
            log.warning("process %d has ended with %s, and is replaced", pid, how)
            self._starts.append((child.started + _RESTART_INTERVAL, child.target))

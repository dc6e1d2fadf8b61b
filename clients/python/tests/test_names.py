"""The name under which the broker lists a worker."""

import subprocess
import sys
from pathlib import Path

import queen_client

PROGRAM = """
import os, socket, sys
from queen_client._http import consumer_name
socket.gethostname, os.getpid = lambda: sys.argv[1], lambda: int(sys.argv[2])
print(consumer_name())
"""


def name(host, pid):
    source = Path(queen_client.__file__).parent.parent
    return subprocess.check_output([sys.executable, "-c", PROGRAM, host, str(pid)], cwd=source, text=True).strip()


def test_containers_with_one_host_name_and_pid_have_different_names():
    assert name("localhost", 4711) != name("localhost", 4711)
    assert name("web-3", 1) != name("web-3", 1)
    assert name("web-3", 4711) == "web-3:4711"

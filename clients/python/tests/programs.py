"""Python programs in processes of their own, which import the library under test."""

import os
import subprocess
import sys
import textwrap
from pathlib import Path

import queen_client


class Program:
    def __init__(self, command, directory, environment, name):
        self._paths = [directory / f"{name}.out", directory / f"{name}.err"]
        with self._paths[0].open("ab") as output, self._paths[1].open("ab") as errors:
            self.process = subprocess.Popen(command, cwd=directory, env=environment, stdout=output, stderr=errors)

    def lines(self):
        return self._paths[0].read_text().splitlines()

    def errors(self):
        return self._paths[1].read_text()

    def has_ended(self):
        return self.process.poll() is not None


class Programs:
    """Each program has `QUEEN_URL` and `QUEUE` in its environment."""

    def __init__(self, directory, url, queue):
        self.directory = directory
        self._started = []
        places = [str(Path(queen_client.__file__).parents[1]), str(directory), os.environ.get("PYTHONPATH")]
        path = os.pathsep.join(filter(None, places))
        self._environment = os.environ | {"PYTHONPATH": path, "QUEEN_URL": url, "QUEUE": queue}
        # Processes that share a file then write whole lines.
        self._environment.pop("PYTHONUNBUFFERED", None)

    def write(self, name, *sources):
        (self.directory / name).write_text("\n".join(map(textwrap.dedent, sources)))

    def start(self, *arguments, prefix=(), **variables):
        command, name = [*prefix, sys.executable, *arguments], f"program-{len(self._started)}"
        self._started.append(Program(command, self.directory, self._environment | variables, name))
        return self._started[-1]

    def script(self, *sources, **variables):
        name = f"script_{len(self._started)}.py"
        self.write(name, *sources)
        return self.start(name, **variables)

    def end(self):
        for program in self._started:
            program.process.kill()
            program.process.wait()
            # pytest shows it if the test has failed.
            print(program.process.args, *program.lines(), program.errors(), sep="\n")

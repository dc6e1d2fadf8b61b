"""A client's connections and buffers in one process, for its threads or for one event loop."""

from collections.abc import Callable

from ._ack_pool import AckPool
from ._commits import Commits
from ._job_reads import JobWaits
from ._lost_locks import LostLocks
from ._options import ClientSettings
from ._pushes import Pushes
from ._results import Results
from ._running import Running
from ._runtime import Runtime
from ._unread import Unread


class Core:
    def __init__(self, runtime: Runtime, settings: ClientSettings, unread: Unread) -> None:
        self.runtime = runtime
        self.settings = settings
        connect = settings.new_transport
        self.transport = connect(runtime, settings.endpoints, settings.token, settings.timeout, settings.deadline)
        self.pushes = Pushes(self.transport, settings.batch_size, settings.buffer_size, settings.buffer_bytes, unread)
        self.results = Results(self.transport)
        self.job_waits = JobWaits(self.transport)
        self.lost_locks = LostLocks(self.transport)
        self.commits = Commits(self.transport, settings.batch_size)
        self.running = Running(self.transport)
        self.ack_pool = AckPool(self.transport, settings.batch_size, self.running.workers)

    async def close(self) -> None:
        await self.pushes.close()
        await self.commits.close()
        await self.lost_locks.close()
        self.job_waits.close()
        self.running.tasks.close()
        self.ack_pool.tasks.close()
        self.transport.close()


# Returns the core of the calling process or event loop.
Cores = Callable[[], Core]

"""The queue of examples/queue in Python, with the same commands, answers and events. docs/developing/queue.md explains it."""

import json
from collections import Counter, deque
from dataclasses import dataclass, field, replace
from datetime import timedelta
from random import Random
from typing import Annotated, Literal

from diarchy.plugin import Call, Calls, Machine, Notice, Refused, Step, Timers, command, serve

State = Literal["ready", "taken", "paused", "dead", "done", "dropped"]


@dataclass
class Job:
    id: int  # the number of the command that put it
    body: str
    timeout_ms: int
    tries: int
    state: State = "ready"
    attempt: int = 0
    reason: str | None = None  # why the last attempt failed

    @property
    def size(self) -> int:
        return len(self.body.encode()) + 512


@dataclass
class Queue(Machine):
    name = "python-queue"  # its snapshots are not those of the queue in Go
    queries_ignore_time = True

    jobs: dict[int, Job] = field(default_factory=dict)
    ready: deque[int] = field(default_factory=deque)  # oldest first
    dead: list[int] = field(default_factory=list)
    taken: dict[int, Call] = field(default_factory=dict)  # the take that got each job
    takes: Calls = field(default_factory=Calls)  # the takes that wait for a job
    timers: Timers[int] = field(default_factory=Timers)  # the timeout of each taken job, and the end of each pause
    size: int = 0

    @command
    def put(self, body: str, timeout_ms: Annotated[int, range(1 << 32)] = 0, tries: Annotated[int, range(256)] = 0) -> Job:
        job = Job(self.entry.index, body, timeout_ms or 30_000, tries or 3)
        self.entry.check_quota(self.size, self.size + job.size)
        self.jobs[job.id] = job
        self.size += job.size
        answer = replace(self.move(job, "ready"))  # a copy, since a waiting worker may get it at once
        self.dispatch()
        return answer

    @command
    def take(self) -> Job:
        if not self.ready:
            self.takes.wait()
        return self.give(Call(self.entry.index, self.entry.caller))

    @command
    def done(self, id: int, attempt: int, reason: str = "") -> Job:
        return self.move(self.running(id, attempt), "done")

    @command
    def fail(self, id: int, attempt: int, reason: str = "") -> Job:
        return self.retry(self.running(id, attempt), "paused", reason[:100])

    @command
    def drop(self, id: int, /) -> Job:
        if id not in self.dead:
            raise Refused(f"job {id} is no dead letter")
        self.dead.remove(id)
        return self.move(self.jobs[id], "dropped")

    def on_timer(self, key: str, id: int) -> None:
        if self.jobs[id].state == "paused":
            self.move(self.jobs[id], "ready")
        else:
            self.retry(self.jobs[id], "ready", "timed out")
        self.dispatch()

    def on_notice(self, notice: Notice) -> None:
        """A worker that has given a take up too late has got the job, so only its end releases that."""
        for id in sorted(self.taken):
            if notice.ends_caller(self.taken[id].caller):
                self.retry(self.jobs[id], "ready", "the worker has ended")
        self.dispatch()

    def on_query(self, data: bytes) -> object:
        """The job with an id, or the status if the query is empty."""
        if not data:
            status = {"jobs": len(self.jobs), "ready": len(self.ready), "taken": len(self.taken), "dead": len(self.dead)}
            return status | {"waiting": len(self.takes)} | ({"oldest_dead": self.dead[:100]} if self.dead else {})
        if data.isdigit() and len(data) <= 20 and int(data) in self.jobs:
            return self.jobs[int(data)]
        raise Refused(f'the queue has no job "{data[:20].decode(errors="replace")}"')

    def running(self, id: int, attempt: int) -> Job:
        if id not in self.taken or self.jobs[id].attempt != attempt:
            raise Refused(f"attempt {attempt} at job {id} is not running: it may have timed out")
        return self.jobs[id]

    def give(self, take: Call) -> Job:
        job = self.jobs[self.ready.popleft()]
        job.attempt += 1
        self.taken[job.id] = take
        self.timers.set(str(job.id), timedelta(milliseconds=job.timeout_ms), job.id)
        return self.move(job, "taken")

    def dispatch(self) -> None:
        while self.ready and self.takes:
            take = self.takes.pop()
            self.answer(take, self.give(take))

    def retry(self, job: Job, to: State, reason: str) -> Job:
        job.reason = reason or None
        return self.move(job, "dead" if job.attempt == job.tries else to)

    def move(self, job: Job, to: State) -> Job:
        if job.state == "taken":
            del self.taken[job.id]
            self.timers.cancel(str(job.id))
        job.state = to
        match to:
            case "ready":
                self.ready.append(job.id)
            case "paused":
                self.timers.set(str(job.id), timedelta(seconds=1 << min(job.attempt - 1, 8)), job.id)
            case "dead":
                self.dead.append(job.id)
            case "done" | "dropped":
                del self.jobs[job.id]
                self.size -= job.size
        self.emit(to, job)
        return job

    def state_bytes(self) -> int:
        return self.size

    def frees_room(self, data: bytes) -> bool:
        """Workers can drain the queue while its group is low on memory or disk."""
        try:
            sent = json.loads(data)
        except ValueError:
            return False
        return isinstance(sent, dict) and list(sent) in (["take"], ["done"], ["fail"], ["drop"])

    def invariant(self, last: Step | None) -> None:
        def having(*states: State) -> Counter[int]:
            return Counter(job.id for job in self.jobs.values() if job.state in states)

        assert Counter(self.ready) == having("ready")
        assert Counter(self.dead) == having("dead")
        assert Counter(self.taken.keys()) == having("taken")
        assert Counter(id for _, _, id in self.timers) == having("taken", "paused")
        assert all(job.attempt <= job.tries for job in self.jobs.values())
        assert self.size == sum(job.size for job in self.jobs.values())
        assert not (self.ready and self.takes), "a worker waits although a job is ready"

    def example_command(self, random: Random) -> object:
        report = {"id": random.randint(1, 12), "attempt": random.randint(1, 2)}
        put = {"body": f"job {random.randrange(100)}", "timeout_ms": random.randrange(9000), "tries": random.randrange(4)}
        return random.choice([{"put": put}, *[{"take": {}}] * 3, {"done": report}, {"fail": report}, {"drop": report["id"]}])

    def next_command(self, random: Random) -> object:
        if not self.jobs:
            return self.example_command(random)
        job = random.choice(list(self.jobs.values()))
        if job.state == "taken":
            return {random.choice(["done", "fail"]): {"id": job.id, "attempt": job.attempt}}
        return {"drop": job.id} if job.state == "dead" else {"take": {}}

    def example_query(self, random: Random) -> object:
        return random.choice(["", random.randint(1, 12)])


if __name__ == "__main__":
    serve(Queue)

"""A worker for the queue in either language. It sleeps for as many seconds as a job's body says."""

import sys
import time

import diarchy


def work(address: str, group: str) -> None:
    # If this process dies, its session times out, and the queue gives its job to another worker.
    with diarchy.Client(address) as client, client.group(group).session(ttl=5) as session:
        while True:
            job = session.propose({"take": {}}).json()
            print(f"job {job['id']}, attempt {job['attempt']}: {job['body']!r}", flush=True)
            attempt = {"id": job["id"], "attempt": job["attempt"]}
            try:
                time.sleep(float(job["body"].removesuffix("s")))
                report = {"done": attempt}
            except (ValueError, OverflowError):
                report = {"fail": attempt | {"reason": "not a duration"}}
            try:
                session.propose(report)
            except diarchy.Refused as too_late:
                print(too_late, flush=True)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit("usage: worker.py ADDRESS GROUP")
    work(*sys.argv[1:])

"""Runs the whole shop on a local cluster, until Ctrl-C. Its data stays in .data."""

import os
import signal
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from subprocess import DEVNULL, PIPE, Popen, check_call
from threading import Thread

os.chdir(Path(__file__).parent)
for name in [name for name in os.environ if name.startswith("DIARCHY_")]:
    del os.environ[name]  # they may describe another cluster
os.environ.update(DIARCHY_PYTHON=sys.executable, SHOP_GROUP="shop-raft")
for number in signal.SIGTERM, signal.SIGHUP:
    signal.signal(number, signal.default_int_handler)

with suppress(KeyboardInterrupt), ExitStack() as running:

    def start(*command: str, stdout: int | None = None) -> Popen[str]:
        process = Popen(command, stdin=DEVNULL, stdout=stdout, text=True, start_new_session=True)
        running.callback(process.wait)
        running.callback(process.terminate)
        return process

    cluster = start("diarchy", "dev", "--plugin=.", "--engine=raft", "--data-dir=.data/cluster", "--any-ports", stdout=PIPE)
    assert cluster.stdout
    for line in cluster.stdout:
        print(line, end="", flush=True)
        if address := line.partition("export DIARCHY_ADDR=")[2].strip():
            os.environ["DIARCHY_ADDR"] = address
            break
    else:
        sys.exit("the cluster has not started")
    Thread(target=sys.stdout.writelines, args=[cluster.stdout]).start()

    # A consumer gets only later events, so it must exist before the first order.
    check_call(["diarchy", "consumer", "create", "shop-raft", "reports", "--topic=ordered"])
    start(sys.executable, "reports.py", ".data/reports.db")
    start(sys.executable, "-m", "gunicorn", "--workers=2", "--threads=16", *sys.argv[1:], "api:app")
    os.wait()
    sys.exit("a part of the shop has exited")

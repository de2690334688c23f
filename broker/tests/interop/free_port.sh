#!/usr/bin/env bash
# Prints a free port whose successor is free too (Apache Kafka's controller uses it).
#
# PORT_CLAIMS names a directory that records the ports handed out, so that concurrent suites never get the same
# one, even while a killed broker is not listening on it.
exec python3 - <<'PYTHON'
import os
import random
import socket
import sys

# deploy/cluster.sh listens on this port and the next.
RESERVED = 29092

for _ in range(100):
    port = random.randrange(20000, 32000, 2)
    if port == RESERVED:
        continue
    try:
        for candidate in (port, port + 1):
            with socket.socket() as probe:
                probe.bind(("127.0.0.1", candidate))
        if claims := os.environ.get("PORT_CLAIMS"):
            os.mkdir(f"{claims}/{port}")
    except OSError:
        continue
    print(port)
    break
else:
    sys.exit("found no free port")
PYTHON

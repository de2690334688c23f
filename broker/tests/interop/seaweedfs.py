"""SeaweedFS as an S3 server on loopback, with TLS and one bucket."""
import contextlib
import json
import signal
import subprocess
import urllib.request
from xml.etree import ElementTree

from nodes import free_port, run
from scenario import eventually

HOST, BUCKET, KEY_ID, SECRET = "127.0.0.1", "tier", "broker", "right-secret"


class SeaweedFs:
    """Only the broker's key may read and write. This class lists objects anonymously, over plain HTTP."""

    def __init__(self, binary, directory):
        directory.mkdir(parents=True)
        self.certificate = self_signed(directory / "s3")
        broker = {"name": "broker", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}], "actions": ["Read", "Write", "List"]}
        (directory / "s3.json").write_text(json.dumps({"identities": [broker, {"name": "anonymous", "actions": ["List"]}]}))
        self.ports, https = {part: free_port() for part in ("master", "volume", "filer", "s3")}, free_port()
        self.url = f"https://{HOST}:{https}"
        # By default it listens on the outside address, and later versions send telemetry.
        command = [binary, "server", "-dir=.", f"-ip={HOST}", f"-ip.bind={HOST}", "-master.telemetry=false",
                   "-master.volumeSizeLimitMB=256", "-volume.max=40", "-volume.minFreeSpace=100MiB", "-filer.localSocket=filer.sock",
                   "-s3", "-s3.config=s3.json", "-s3.localSocket=s3.sock", "-s3.port.iceberg=0",
                   f"-s3.port.https={https}", "-s3.cert.file=s3.pem", "-s3.key.file=s3.key"]
        for part, port in self.ports.items():
            command += [f"-{part}.port={port}", f"-{part}.port.grpc={port + 1}"]
        with open(directory / "server.log", "wb") as log:
            self.process = subprocess.Popen(command, cwd=directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def create_bucket(self):
        def attempt():
            # A bucket is a directory of the filer.
            with contextlib.suppress(OSError):
                self.request("POST", "filer", f"buckets/{BUCKET}/")
            with contextlib.suppress(OSError):
                return self.sizes("")
        eventually(attempt, {}, "the objects of the new bucket")

    def sizes(self, prefix):
        listing = ElementTree.fromstring(self.request("GET", "s3", f"{BUCKET}?list-type=2&prefix={prefix}"))
        return {it.findtext("{*}Key"): int(it.findtext("{*}Size")) for it in listing.iterfind("{*}Contents")}

    def delete(self, key):
        self.request("DELETE", "filer", f"buckets/{BUCKET}/{key}")

    def request(self, method, part, path):
        request = urllib.request.Request(f"http://{HOST}:{self.ports[part]}/{path}", method=method)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
            return response.read()

    @contextlib.contextmanager
    def frozen(self):
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)


def self_signed(stem):
    """Writes STEM.key and STEM.pem, and returns the latter."""
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={stem.name}",
        "-addext", f"subjectAltName=IP:{HOST}", "-addext", "basicConstraints=CA:FALSE", "-keyout", f"{stem}.key", "-out", f"{stem}.pem")
    return f"{stem}.pem"

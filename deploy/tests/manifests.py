#!/usr/bin/env python3
"""Validates the Kubernetes manifests against its schemas, and checks their cross-references."""
import pathlib
import re
import tempfile

import kubernetes_validate
import yaml

from broker import Broker, get, run
from checks import check

DIRECTORY = pathlib.Path(__file__).parent.parent / "kubernetes"
# The oldest supported Kubernetes version.
VERSION = "1.33"
OBJECTS = [it for path in sorted(DIRECTORY.glob("*.yaml")) for it in yaml.safe_load_all(path.read_text())]


def one(kind):
    [found] = [it for it in OBJECTS if it["kind"] == kind]
    return found


SET = one("StatefulSet")["spec"]
POD = SET["template"]["spec"]
[CONTAINER] = POD["containers"]


def manifests_are_valid():
    """Each object is valid and has no unknown field."""
    for it in OBJECTS:
        kubernetes_validate.validate(it, VERSION, strict=True)


def names_fit():
    """Selectors, ports, volumes and the storage class refer to existing objects."""
    labels = SET["template"]["metadata"]["labels"]
    selectors = [SET["selector"]["matchLabels"], one("Service")["spec"]["selector"], one("PodDisruptionBudget")["spec"]["selector"]["matchLabels"]]
    assert all(selector.items() <= labels.items() for selector in selectors), selectors
    ports = {port["name"]: port["containerPort"] for port in CONTAINER["ports"]}
    assert ports == {port["name"]: port["port"] for port in one("Service")["spec"]["ports"]}
    probes = [CONTAINER[f"{name}Probe"]["httpGet"]["port"] for name in ("startup", "liveness", "readiness")]
    assert set(probes) <= set(ports), probes
    claims = SET["volumeClaimTemplates"]
    volumes = {it["metadata"]["name"] for it in claims} | {it["name"] for it in POD["volumes"]}
    assert {mount["name"] for mount in CONTAINER["volumeMounts"]} == volumes
    assert claims[0]["spec"]["storageClassName"] == one("StorageClass")["metadata"]["name"] == one("PersistentVolume")["spec"]["storageClassName"]
    assert SET["serviceName"] == one("Service")["metadata"]["name"]
    advertised = next(it["value"] for it in CONTAINER["env"] if it["name"] == "MILLSTREAM_ADVERTISED_LISTENERS")
    assert f".{SET['serviceName']}." in advertised and advertised.endswith(f":{ports['kafka']}"), advertised


def configuration_serves():
    """A broker runs with the configuration, and the probes succeed."""
    text = one("ConfigMap")["data"]["broker.toml"]
    file = pathlib.Path(tempfile.mkdtemp(prefix="manifest-")) / "broker.toml"
    file.write_text(text)
    assert "is fine" in run("config", "check", "--offline", str(file))
    with Broker("--config", str(file)) as broker:
        for name in ("startup", "liveness", "readiness"):
            path = CONTAINER[f"{name}Probe"]["httpGet"]["path"]
            assert get(broker.http + path)[0] == 200, path
    # Only the readiness probe may fail while replicas catch up, because the others restart the pod.
    paths = [CONTAINER[f"{name}Probe"]["httpGet"]["path"] for name in ("startup", "liveness", "readiness")]
    assert paths == ["/livez", "/livez", "/readyz"], paths
    # The probes must wait longer than the five seconds that the broker waits for a core.
    assert all(CONTAINER[f"{name}Probe"]["timeoutSeconds"] > 5 for name in ("startup", "liveness", "readiness"))
    assert re.search(r'log.dirs = "([^"]*)"', text)[1].startswith(CONTAINER["volumeMounts"][0]["mountPath"])


check("kubernetes", manifests_are_valid, names_fit, configuration_serves)

#!/usr/bin/env python3
"""Validates the Kubernetes manifests against its schemas, and checks their cross-references."""
import pathlib
import re
import tempfile

import kubernetes_validate
import yaml

from broker import Broker, get, run, until
from checks import check
from three_nodes import Nodes

DIRECTORY = pathlib.Path(__file__).parent.parent / "kubernetes"
# The oldest supported Kubernetes version.
VERSION = "1.33"
PROBES = ("startup", "liveness", "readiness")


class Manifest:
    """One file's objects, and the volume that they use."""

    def __init__(self, name):
        paths = (DIRECTORY / name, DIRECTORY / "local-nvme.yaml")
        self.objects = [it for path in paths for it in yaml.safe_load_all(path.read_text())]
        self.set = self.one("StatefulSet")["spec"]
        self.pod = self.set["template"]["spec"]
        [self.container] = self.pod["containers"]
        self.files = self.one("ConfigMap")["data"]

    def one(self, kind):
        [found] = [it for it in self.objects if it["kind"] == kind]
        return found

    def environment(self, container, index):
        """The variables as Kubernetes expands them in the pod with this index."""
        fields = {
            "metadata.name": f"{self.one('StatefulSet')['metadata']['name']}-{index}",
            "metadata.namespace": "default",
            "metadata.labels['apps.kubernetes.io/pod-index']": str(index),
        }
        variables = {}
        for it in container["env"]:
            value = it["value"] if "value" in it else fields[it["valueFrom"]["fieldRef"]["fieldPath"]]
            variables[it["name"]] = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], value)
        return variables


SINGLE, CLUSTER = Manifest("millstream.yaml"), Manifest("cluster.yaml")


def manifests_are_valid():
    """Each object is valid and has no unknown field."""
    for path in sorted(DIRECTORY.glob("*.yaml")):
        for it in yaml.safe_load_all(path.read_text()):
            kubernetes_validate.validate(it, VERSION, strict=True)


def names_fit():
    """Selectors, ports, volumes and the storage class refer to existing objects."""
    for manifest in (SINGLE, CLUSTER):
        one, container = manifest.one, manifest.container
        labels = manifest.set["template"]["metadata"]["labels"]
        selectors = [manifest.set["selector"]["matchLabels"], one("Service")["spec"]["selector"], one("PodDisruptionBudget")["spec"]["selector"]["matchLabels"]]
        assert all(selector.items() <= labels.items() for selector in selectors), selectors
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        assert ports == {port["name"]: port["port"] for port in one("Service")["spec"]["ports"]}
        assert {container[f"{name}Probe"]["httpGet"]["port"] for name in PROBES} <= set(ports)
        claims = manifest.set["volumeClaimTemplates"]
        volumes = {it["metadata"]["name"] for it in claims} | {it["name"] for it in manifest.pod["volumes"]}
        assert {mount["name"] for mount in container["volumeMounts"]} == volumes
        assert claims[0]["spec"]["storageClassName"] == one("StorageClass")["metadata"]["name"] == one("PersistentVolume")["spec"]["storageClassName"]
        assert manifest.set["serviceName"] == one("Service")["metadata"]["name"]
        advertised = manifest.environment(container, 0)["MILLSTREAM_ADVERTISED_LISTENERS"].split(",")[0]
        assert f".{manifest.set['serviceName']}." in advertised and advertised.endswith(f":{ports['kafka']}"), advertised
        # Only the readiness probe may fail while replicas catch up, because the others restart the pod.
        paths = [container[f"{name}Probe"]["httpGet"]["path"] for name in PROBES]
        assert paths == ["/livez", "/livez", "/readyz"], paths
        # The probes must wait longer than the five seconds that the broker waits for a core.
        assert all(container[f"{name}Probe"]["timeoutSeconds"] > 5 for name in PROBES)
        assert re.search(r'log.dirs = "([^"]*)"', manifest.files["broker.toml"])[1].startswith(container["volumeMounts"][0]["mountPath"])


def configuration_serves():
    """A broker runs with the configuration, and the probes succeed."""
    file = pathlib.Path(tempfile.mkdtemp(prefix="manifest-")) / "broker.toml"
    file.write_text(SINGLE.files["broker.toml"])
    assert "is fine" in run("config", "check", "--offline", str(file))
    with Broker("--config", str(file)) as broker:
        for name in PROBES:
            path = SINGLE.container[f"{name}Probe"]["httpGet"]["path"]
            assert get(broker.http + path)[0] == 200, path


def three_nodes():
    """cluster.yaml forms a cluster, which survives the loss of the first pod's volume."""
    assert (CLUSTER.set["replicas"], CLUSTER.set["podManagementPolicy"]) == (3, "Parallel")
    assert CLUSTER.one("PodDisruptionBudget")["spec"]["maxUnavailable"] == 1
    assert CLUSTER.one("Service")["spec"]["publishNotReadyAddresses"]
    [init], cluster_id = CLUSTER.pod["initContainers"], run("format", "--random-id").strip()
    with Nodes([rf"millstream-{index}\.millstream(?:\.default\.svc)?" for index in range(3)]) as nodes:
        def schedule(node):
            for name, text in CLUSTER.files.items():
                nodes.write(node, name, text.replace("CLUSTER_ID", cluster_id))
            nodes.spawn(node, init["command"], CLUSTER.environment(init, node))

        def start(node):
            nodes.finish(node)
            nodes.spawn(node, ["millstream", *CLUSTER.container["args"]], CLUSTER.environment(CLUSTER.container, node))

        schedule(1)
        start(1)
        # Without a quorum, a pod is neither restarted nor ready.
        until(lambda: get(f"http://{nodes.addresses[1]['9644']}/livez")[0] == 200, "pod 1 is live")
        assert not nodes.is_ready(1)
        # The silent pod might have the cluster's only metadata log.
        schedule(0)
        until(lambda: "waiting for" in nodes.output(0), "pod 0 waits for pod 2")
        assert not any(nodes.volume(0).iterdir())
        schedule(2)
        start(2)
        start(0)
        nodes.survive_a_lost_disk(lambda: (schedule(0), start(0)))


def versions_agree():
    """The manifests, the image and the manual carry the workspace's version."""
    root = DIRECTORY.parent.parent
    version = re.search(r'^version = "(.*)"', (root / "Cargo.toml").read_text(), re.M)[1]
    for name in (
        "deploy/kubernetes/millstream.yaml", "deploy/kubernetes/cluster.yaml", "deploy/container/Containerfile",
        "docs/operate/containers.md",
    ):
        # Testcontainers reads a tag as a version of Confluent's image, so the manual has an alias for it.
        text = (root / name).read_text().replace("millstream:8.0.0", "")
        found = re.findall(r'(?:millstream:|image\.version=")(\d+\.[\d.]+)', text)
        assert set(found) == {version}, (name, found)


check("kubernetes", manifests_are_valid, versions_agree, names_fit, configuration_serves, three_nodes)

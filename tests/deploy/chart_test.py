"""A real kube-apiserver accepts the Helm chart, and the programs accept the files it renders."""

import json
import os
import re
from unittest import mock

import yaml
from containers import ContainerCase
from support import DEPLOY, SMALL, harness, need_conda, need_debian, read_yaml, sh, write_yaml

# isort: split
import store_server  # Importing support puts it on the path.

CHART = DEPLOY / "helm/diloco"
VALUES = {
    "data": {"persistentVolumeClaim": {"claimName": "tokens"}},
    "coordinator": {
        "image": "diloco-coordinator",
        "service": {"type": "LoadBalancer"},
        "run": harness.merged(
            SMALL,
            {
                "run": {"name": "chart", "seed": 20000000},  # Helm holds numbers as floats.
                "model": {"from": "config"},
                "security": {"hosts": ["vm.example.org"]},
            },
        ),
    },
    "workers": {
        "image": "diloco-worker-cuda",
        "replicas": 2,
        "config": {"shard": "train-${WORKER_INDEX}.bin"},
    },
    "monitoring": {"dashboards": True},
}
ISLANDS = (
    "workers.island.nodes=2",
    "workers.island.ranksPerNode=2",
    r"workers.resources.limits.nvidia\.com/gpu=2",
)
STORE = (
    "coordinator.run.store.url=s3://bucket/run",
    "coordinator.storeSecret=store-keys",
    "coordinator.standby=true",
    "aggregators.replicas=3",
)
STORE_FILES = (
    "storeCaConfigMap=our-ca",
    "coordinator.storeFilesSecret=aws-files",
    "coordinator.serviceAccountName=trainer",
)


class Chart(ContainerCase):
    def setUp(self):
        super().setUp()
        self.go_offline()
        os.environ.update(KUBECONFIG=f"{self.dir}/kubeconfig", KUBECACHEDIR=f"{self.dir}/cache")
        self.release = ["a", CHART, "-f", write_yaml(self.dir / "values.yaml", VALUES)]

    def render(self, *settings):
        text = sh("helm", "template", *self.release, *(f"--set={s}" for s in settings))
        return {f"{o['kind']}/{o['metadata']['name']}": o for o in yaml.safe_load_all(text) if o}

    def start_api_server(self):
        key, tokens = self.dir / "key.pem", self.dir / "tokens.csv"
        sh("openssl", "genrsa", "-out", key)
        tokens.write_text("test,admin,1,system:masters\n")
        self.start("etcd", "etcd", f"--data-dir={self.dir}/etcd")
        server = self.start(
            *("api", "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379"),
            *("--bind-address=127.0.0.1", "--advertise-address=127.0.0.1"),
            *("--endpoint-reconciler-type=none", f"--cert-dir={self.dir}"),
            *(f"--token-auth-file={tokens}", "--authorization-mode=RBAC"),
            *(f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}"),
            "--service-account-issuer=https://localhost",
        )
        self.wait(lambda: "Serving securely" in server.log(), "the API server")
        authority = f"--certificate-authority={self.dir}/apiserver.crt"
        sh("kubectl", "config", "set-cluster", "t", "--server=https://127.0.0.1:6443", authority)
        sh("kubectl", "config", "set-credentials", "t", "--token=test")
        sh("kubectl", "config", "set-context", "t", "--cluster=t", "--user=t")
        sh("kubectl", "config", "use-context", "t")
        self.wait_for_success("kubectl", "get", "--raw=/readyz")

    def test_install_and_upgrade_under_the_restricted_policy(self):
        self.start_api_server()
        sh("kubectl", "label", "namespace/default", "pod-security.kubernetes.io/warn=restricted")
        apply = ["kubectl", "apply", "--dry-run=server", "--warnings-as-errors", "-f-"]
        manifests = yaml.safe_dump_all(self.render().values())
        sh(*apply, input=manifests)
        sh(*apply, input=yaml.safe_dump_all(self.render(*ISLANDS).values()))
        sh(*apply, input=yaml.safe_dump_all(self.render(*STORE, *STORE_FILES).values()))
        rdma = yaml.safe_dump_all(self.render("workers.rdma=true").values())
        sh("kubectl", "apply", "--dry-run=server", "-f-", input=rdma)
        with self.assertRaisesRegex(AssertionError, "PodSecurity"):
            sh(*apply, input=manifests.replace("runAsNonRoot: true", "runAsNonRoot: false"))

        sh("helm", "install", *self.release)
        sh("helm", "upgrade", *self.release, "--set=workers.replicas=8")
        self.assertEqual(sh("kubectl", "get", "sts/a-worker", "-ojsonpath={.spec.replicas}"), "8")
        sh("helm", "upgrade", *self.release, *(f"--set={setting}" for setting in STORE))
        self.assertEqual(sh("kubectl", "get", "sts/a-standby", "-ojsonpath={.spec.replicas}"), "1")
        public = sh("kubectl", "get", "svc/a-coordinator", "-ojsonpath={.spec.ports[*].port}")
        self.assertEqual(public, "7600")

    def write_rendered_files(self, objects):
        run = self.dir / "run.yaml"
        text = objects["ConfigMap/a-coordinator"]["data"]["run.yaml"]
        run.write_text(text.replace("/var/lib/diloco-coordinator/", ""))
        for name, text in objects["ConfigMap/a-worker"]["data"].items():
            (self.dir / name).write_text(text.replace("/data", harness.data_dir()))
        hosts = read_yaml(run)["security"]["hosts"]
        self.assertEqual(hosts, ["vm.example.org", "a-coordinator.default.svc"])
        return run

    def start_rendered_coordinator(self, objects):
        run = self.write_rendered_files(objects)
        ctl = [harness.CTL, "--credentials", self.dir / "state/operator"]
        return ctl, self.start_coordinator([harness.COORDINATOR, "--config", run], ctl)

    def start_pod(self, stateful_set, index, token):
        """Starts a worker's container as the kubelet would, with loopback for cluster DNS."""
        (container,) = stateful_set["spec"]["template"]["spec"]["containers"]
        env = {v["name"]: v.get("value", str(index)) for v in container["env"]}
        env |= {"DILOCO_JOIN_TOKEN": token, "DILOCO_COORDINATOR": "localhost:7600"}
        env |= {"DILOCO_SCRATCH": self.dir / f"volume-{index}", "OMP_NUM_THREADS": 1}
        if "MASTER_ADDR" in env:
            name, service = stateful_set["metadata"]["name"], stateful_set["spec"]["serviceName"]
            self.assertEqual(env["MASTER_ADDR"], f"{name}-0.{service}")
            env["MASTER_ADDR"] = "127.0.0.1"
        args = [re.sub(r"\$\((\w+)\)", lambda m: env[m[1]], arg) for arg in container["args"]]
        variables = [f"{name}={value}" for name, value in env.items()]
        command = container["command"]
        self.assertNotRegex(" ".join(command), r"\$[$(]")  # The kubelet would rewrite these.
        words = [word.replace("/etc/diloco", str(self.dir)) for word in variables + command + args]
        workdir = ["env", "-C", read_yaml(self.dir / "worker.yaml")["data_dir"]]  # The image's.
        return self.start(f"pod-{index}", *workdir, *self.inside(f"pod-{index}"), *words)

    def test_a_drained_worker_stays_out_until_its_pod_is_replaced(self) -> None:
        objects = self.render("workers.config.device=cpu", "coordinator.run.join.wait_for=2")
        ctl, token = self.start_rendered_coordinator(objects)
        drained = self.start_pod(objects["StatefulSet/a-worker"], 1, token)
        self.wait(lambda: "joined run=" in drained.log(), "the join")
        (worker,) = json.loads(sh(*ctl, "status", "--json"))["workers"]
        sh(*ctl, "drain", worker["name"])
        self.assert_held(drained, 0)
        replaced = self.start_pod(objects["StatefulSet/a-worker"], 1, token)
        self.wait(lambda: "joined run=" in replaced.log(), "the second join")
        self.assertEqual(self.stop(replaced), 0, replaced.log())

    def test_a_stall_restarts_the_coordinator_and_damage_does_not(self) -> None:
        objects = self.render()
        (container,) = objects["StatefulSet/a-coordinator"]["spec"]["template"]["spec"][
            "containers"
        ]
        # The harness stands in for the secret with the recovery key.
        command = [f"{v['name']}={v['value']}" for v in container["env"] if "value" in v]
        command += [*container["command"], "--config", self.write_rendered_files(objects)]
        probe = container["livenessProbe"]["exec"]["command"]
        self.assertEqual(container["startupProbe"]["exec"]["command"], probe)
        self.check_probe_notices_a_stall(command, probe)

        journal = self.dir / "state/journal-000001.log"
        journal.rename(journal.with_stem("journal-000002"))  # The first segment is now missing.
        damaged = self.start("damaged", *self.inside("coordinator"), *command)
        self.assertTrue(self.is_held(damaged), damaged.log())
        self.assertTrue(self.passes("coordinator", probe))
        self.assertEqual(self.stop(damaged), 74)

    def start_island(self, island: dict, token: str) -> list[harness.Process]:
        pods = [self.start_pod(island, i, token) for i in range(island["spec"]["replicas"])]
        self.wait(lambda: "joined run=" in pods[0].log(), "the join")
        return pods

    def assert_island_held(self, pods: list[harness.Process]) -> None:
        def ended() -> list[str]:
            return [pod.log() for pod in pods if pod.code() is not None]

        self.wait(lambda: ended() or "island are held" in pods[0].log(), "the end")
        self.assertEqual(ended(), [])

    def test_an_island_stays_out_after_a_drain_and_returns_when_a_pod_is_deleted(self) -> None:
        objects = self.render(
            "workers.config.device=cpu", "workers.island.nodes=3", "coordinator.run.join.wait_for=2"
        )
        ctl, token = self.start_rendered_coordinator(objects)
        for drained, deleted in ((True, 0), (True, 2), (False, 0), (False, 2)):
            pods = self.start_island(objects["StatefulSet/a-island-1"], token)
            if drained:
                sh(*ctl, "drain", "site-a-a-island-1")
                self.assert_island_held(pods)
            self.stop(pods[deleted])
            for pod in pods:  # The kubelet restarts a container that ends.
                self.assertEqual(pod.wait(), 0, pod.log())

    def test_the_pods_of_an_island_train_as_one_worker(self):
        objects = self.render("workers.config.device=cpu", *ISLANDS)
        island = objects["StatefulSet/a-island-1"]
        labels = island["spec"]["template"]["metadata"]["labels"]
        self.assertEqual(objects["Service/a-island-1"]["spec"]["selector"], labels)
        self.assertNotEqual(objects["Service/a-island-0"]["spec"]["selector"], labels)
        ctl, token = self.start_rendered_coordinator(objects)
        self.assert_island_held(self.start_island(island, token))
        self.assert_trained(ctl)
        (worker,) = json.loads(sh(*ctl, "status", "--json"))["workers"]
        self.assertEqual(worker["name"], "site-a-a-island-1")

    def test_a_pod_has_a_rank_for_each_of_its_gpus(self):
        for setting, flags in (
            ("config.device=cuda", ["--ranks=4"]),
            ("config.device=cuda:1", ["--ranks=3"]),
            ("config.device=cpu", []),
            ("island.ranksPerNode=2", ["--ranks=2"]),
        ):
            gpus = r"workers.resources.limits.nvidia\.com/gpu=4"
            workers = self.render(gpus, f"workers.{setting}")["StatefulSet/a-worker"]
            (container,) = workers["spec"]["template"]["spec"]["containers"]
            self.assertEqual(container["args"][2:], flags)

    def test_the_trainer_transformers_has_its_own_command(self):
        workers = self.render("workers.trainer=transformers")["StatefulSet/a-worker"]
        (container,) = workers["spec"]["template"]["spec"]["containers"]
        command = container["command"][4:] + container["args"]
        self.assertEqual(command[1:], ["python3", "-m", "diloco.train", container["args"][0]])
        self.assertEqual(container["args"], ["--config=/etc/diloco/worker.yaml"])

    def test_the_policies_open_the_metrics_ports_only_to_prometheus(self):
        peers = read_yaml(CHART / "values.yaml")["networkPolicy"]["metricsFrom"]
        gpus, key = r"workers.resources.limits.nvidia\.com/gpu=2", "workers.config.listen.metrics"
        for settings, rules in (
            ([], []),
            ([f"{key}=none"], []),
            ([f"{key}=0.0.0.0:7602"], [{"from": peers, "ports": [{"port": 7602}]}]),
        ):
            policy = self.render(gpus, *settings)["NetworkPolicy/a-worker"]
            self.assertEqual(policy["spec"]["ingress"][1:], rules)
        tls, metrics = {"ports": [{"port": 7600}]}, {"from": peers, "ports": [{"port": 7601}]}
        for settings, rules in (
            ([], [tls, metrics]),
            (STORE, [tls, metrics]),
            (["networkPolicy.metricsFrom=null"], [tls]),
        ):
            objects = self.render(*settings)
            policy = objects["NetworkPolicy/a-coordinator"]["spec"]
            self.assertEqual(policy["ingress"], rules)
            selector = objects["Service/a-metrics"]["spec"]["selector"]
            self.assertEqual(policy["podSelector"]["matchLabels"], selector)
        self.assertNotIn("NetworkPolicy/a-coordinator", self.render("networkPolicy.enabled=false"))

    def test_an_impossible_island_is_refused(self):
        for setting, words in (
            ("nodes=0", "at least one node"),
            ("ranksPerNode=8", "gpu for each"),
        ):
            with self.assertRaisesRegex(AssertionError, words):
                self.render(f"workers.island.{setting}")

    def test_the_rendered_files_train_over_tls(self):
        objects = self.render("workers.config.device=cpu")
        ctl, token = self.start_rendered_coordinator(objects)
        pod = objects["StatefulSet/a-coordinator"]["spec"]["template"]["spec"]
        path = pod["containers"][0]["readinessProbe"]["httpGet"]["path"]
        self.assertEqual(harness.get(f"http://127.0.0.2:7601{path}")[0], 200)
        self.assert_held(self.start_pod(objects["StatefulSet/a-worker"], 1, token), 0)
        self.assert_trained(ctl)

    def test_workers_alone_take_the_address_from_their_token(self):
        objects = self.render("coordinator.enabled=false", "monitoring.dashboards=false")
        kinds = "ConfigMap", "NetworkPolicy", "StatefulSet"
        self.assertEqual(set(objects), {f"{kind}/a-worker" for kind in kinds})
        self.assertNotIn("DILOCO_COORDINATOR", json.dumps(objects))

    def test_workers_need_no_volume_for_the_text_of_the_run(self) -> None:
        bare = ("data=null", "workers.config.shard=none", "workers.config.device=cpu")
        self.render(*bare, "coordinator.enabled=false")
        self.render(*bare, "coordinator.run.data.text[0].path=hf://datasets/a/b")
        self.render(*bare, "workers.config.text=hf://datasets/a/b")
        with self.assertRaisesRegex(AssertionError, "data must"):
            self.render(*bare, "coordinator.run.data.text=none")

        (self.dir / "empty").mkdir()
        objects = self.render(
            *bare,
            f"workers.config.data_dir={self.dir}/empty",
            f"coordinator.run.data.text.path={harness.data_dir()}/text.txt",
            "coordinator.run.data.text.documents=lines",
        )
        workers = objects["StatefulSet/a-worker"]
        volumes = workers["spec"]["template"]["spec"]["volumes"]
        self.assertIn({"name": "data", "emptyDir": {}}, volumes)
        ctl, token = self.start_rendered_coordinator(objects)
        self.assert_held(self.start_pod(workers, 1, token), 0)
        self.assert_trained(ctl)

    def pods(self, *settings):
        objects = self.render(*settings)
        names = ("StatefulSet/a-coordinator", "StatefulSet/a-worker")
        return [objects[name]["spec"]["template"] for name in names]

    def test_extra_variables_reach_their_own_component(self):
        variables = {"coordinator": "HF_TOKEN", "workers": "DILOCO_PROXY"}
        pods = self.pods(*(f"{c}.extraEnv[0].name={name}" for c, name in variables.items()))
        for pod, name in zip(pods, variables.values(), strict=True):
            names = {variable["name"] for variable in pod["spec"]["containers"][0]["env"]}
            self.assertEqual(names & set(variables.values()), {name})

    def test_the_data_source_is_read_only_where_it_can_be(self):
        for kind, source, added in (
            ("persistentVolumeClaim", {"claimName": "tokens"}, {"readOnly": True}),
            ("csi", {"driver": "example.org", "readOnly": False}, {"readOnly": True}),
            ("nfs", {"server": "example.org", "path": "/tokens"}, {"readOnly": True}),
            ("hostPath", {"path": "/tokens"}, {}),
        ):
            write_yaml(self.dir / "values.yaml", VALUES | {"data": {kind: source}})
            for pod in self.pods():
                self.assertIn({"name": "data", kind: source | added}, pod["spec"]["volumes"])

    def test_rdma_gives_only_the_workers_an_effective_capability(self):
        pods = self.pods("workers.rdma=true", "workers.podAnnotations.networks=ib")
        coordinator, worker = (pod["spec"]["containers"][0]["securityContext"] for pod in pods)
        self.assertEqual(coordinator["capabilities"], {"drop": ["ALL"]})
        self.assertIn("IPC_LOCK", worker["capabilities"]["add"])
        self.assertEqual((worker["runAsUser"], worker["runAsNonRoot"]), (0, False))
        self.assertEqual(pods[1]["metadata"]["annotations"]["networks"], "ib")

    def test_the_service_leads_to_whichever_coordinator_is_ready(self):
        objects = self.render(*STORE, "coordinator.extraArgs={--accept}")
        sets = (name for name in objects if name.startswith(("StatefulSet/", "Deployment/")))
        pods = {name: objects[name]["spec"]["template"] for name in sets}

        def selected(labels):
            return {n for n, p in pods.items() if labels.items() <= p["metadata"]["labels"].items()}

        both = {"StatefulSet/a-coordinator", "StatefulSet/a-standby"}
        for service, unready in (("a-coordinator", False), ("a-metrics", True)):
            spec = objects[f"Service/{service}"]["spec"]
            self.assertEqual(selected(spec["selector"]), both)
            self.assertEqual(spec.get("publishNotReadyAddresses", False), unready)
        for name in pods:
            self.assertEqual(selected(objects[name]["spec"]["selector"]["matchLabels"]), {name})
        self.assertEqual({n for n, pod in pods.items() if "store-keys" in json.dumps(pod)}, both)
        leader, standby = (pods[name]["spec"] for name in sorted(both))
        standby["containers"][0]["args"].remove("--standby")
        self.assertEqual(standby, leader)
        self.assertIn("podAntiAffinity", leader["affinity"])
        self.assertEqual(leader["containers"][0]["readinessProbe"]["httpGet"]["path"], "/leaderz")

    def test_all_pods_get_the_ca_of_the_store_and_only_coordinators_its_keys(self):
        for name, made in self.render(*STORE, *STORE_FILES).items():
            if not name.startswith(("StatefulSet/", "Deployment/")):
                continue
            pod = made["spec"]["template"]["spec"]
            (container,) = pod["containers"]
            volumes = {volume["name"]: volume for volume in pod["volumes"]}
            mounts = {m["mountPath"]: volumes.get(m["name"]) for m in container["volumeMounts"]}
            env = {variable["name"]: variable.get("value") for variable in container["env"]}
            authority = mounts[os.path.dirname(env["AWS_CA_BUNDLE"])]
            self.assertEqual(authority["configMap"]["name"], "our-ca")
            if container["name"] == "coordinator":
                keys = mounts[os.path.dirname(env["AWS_SHARED_CREDENTIALS_FILE"])]
                self.assertEqual(keys["secret"]["secretName"], "aws-files")
                self.assertEqual(pod["serviceAccountName"], "trainer")
            else:
                self.assertNotRegex(json.dumps(pod), "aws-files|trainer")

    def test_aggregators_need_only_an_address_and_a_token(self):
        alone = ("coordinator.enabled=false", "aggregators.coordinator=vm.example.org:7600")
        for settings, host in (((), "a-coordinator.default.svc"), (alone, "vm.example.org")):
            pod = self.render(*STORE, *settings)["Deployment/a-aggregator"]["spec"]["template"]
            (container,) = pod["spec"]["containers"]
            self.assertIn(f"--coordinator={host}:7600", container["args"])
            self.assertEqual(container["image"], "diloco-coordinator")
            (token,) = container["env"]
            self.assertEqual(token["name"], "DILOCO_JOIN_TOKEN")
            self.assertEqual(token["valueFrom"]["secretKeyRef"]["name"], "diloco-aggregator")
            self.assertEqual(pod["spec"]["volumes"], [{"name": "state", "emptyDir": {}}])

    def test_the_rendered_standby_and_aggregator_finish_a_run(self):
        store = self.enterContext(store_server.Server("minio"))
        keys = {
            "AWS_ACCESS_KEY_ID": store_server.ACCESS_KEY,
            "AWS_SECRET_ACCESS_KEY": store_server.SECRET_KEY,
        }
        objects = self.render(
            *STORE,
            f"coordinator.run.store.url=s3://{store_server.BUCKET}/chart",
            f"coordinator.run.store.endpoint={store.endpoint}",
            "workers.config.device=cpu",
        )
        with mock.patch.dict(os.environ, keys):
            ctl, token = self.start_rendered_coordinator(objects)
        invitation = sh(*ctl, "invite", "sums", "--role=aggregator", "--reusable=720h")

        def start(name, variables, replacements):
            (container,) = objects[name]["spec"]["template"]["spec"]["containers"]
            args = container["args"]
            for old, new in replacements.items():
                args = [arg.replace(old, str(new)) for arg in args]
            settings = [f"{key}={value}" for key, value in variables.items()]
            return self.start(name.split("/")[1], "env", *settings, harness.COORDINATOR, *args)

        # The pods share this network, so the standby needs another HTTP port.
        second = self.dir / "second"
        second.mkdir()
        text = (self.dir / "run.yaml").read_text()
        (second / "run.yaml").write_text(text.replace(":7601", ":7602"))
        standby = start("StatefulSet/a-standby", keys, {"/etc/diloco": second})
        self.wait(lambda: "standing by" in standby.log(), "the standby")
        codes = [harness.get(f"http://127.0.0.2:7602/{path}")[0] for path in ("livez", "leaderz")]
        self.assertEqual(codes, [200, 503])
        (container,) = objects["StatefulSet/a-standby"]["spec"]["template"]["spec"]["containers"]
        probe = container["livenessProbe"]["exec"]["command"]
        self.assertTrue(self.passes("standby", [word.replace("7601", "7602") for word in probe]))
        exported = harness.get("http://127.0.0.2:7602/metrics")[1]
        aggregator = start(
            "Deployment/a-aggregator",
            {"DILOCO_JOIN_TOKEN": invitation},
            {"a-coordinator.default.svc": "localhost", "/var/lib/diloco-aggregator": self.dir},
        )
        self.wait(lambda: "aggregating for" in aggregator.log(), "the aggregator")

        self.coordinator.terminate()
        self.wait(lambda: "serving" in standby.log(), "the takeover")
        self.assertEqual(harness.get("http://127.0.0.2:7602/leaderz")[0], 200)
        self.assert_held(self.start_pod(objects["StatefulSet/a-worker"], 1, token), 0)
        self.assert_trained([harness.CTL, "--credentials", second / "state/operator"])
        exported += harness.get("http://127.0.0.2:7602/metrics")[1]
        dashboard = objects["ConfigMap/a-dashboards"]["data"]["diloco-store.json"]
        metric = r"diloco_coordinator_\w+"
        self.assertLessEqual(set(re.findall(metric, dashboard)), set(re.findall(metric, exported)))

    def test_a_standby_and_aggregators_are_off_and_need_a_store(self):
        self.assertEqual([n for n in self.render() if re.search("standby|aggregator", n)], [])
        self.assertEqual(self.render("aggregators=null"), self.render())  # As with --reuse-values.
        for setting in ("coordinator.standby=true", "aggregators.replicas=1"):
            with self.assertRaisesRegex(AssertionError, "needs coordinator.run.store.url"):
                self.render(setting)
        with self.assertRaisesRegex(AssertionError, "aggregators.coordinator must"):
            self.render("aggregators.replicas=1", "coordinator.enabled=false")

    def test_a_missing_value_is_named(self):
        for key in ("data", "coordinator.run", "coordinator.image", "workers.image"):
            with self.subTest(key), self.assertRaisesRegex(AssertionError, f"{key} must"):
                self.render(f"{key}=null")

    def test_monitoring_carries_the_rules_and_dashboards_unchanged(self):
        objects = self.render("monitoring.serviceMonitor=true", "monitoring.prometheusRule=true")
        files = read_yaml(DEPLOY / "prometheus/prometheus.yml")["rule_files"]
        groups = [g for name in files for g in read_yaml(DEPLOY / "prometheus" / name)["groups"]]
        self.assertEqual(objects["PrometheusRule/a-rules"]["spec"]["groups"], groups)
        self.assertEqual(
            objects["ConfigMap/a-dashboards"]["data"],
            {f"diloco-{p.name}": p.read_text() for p in DEPLOY.glob("grafana/dashboards/*")},
        )
        monitor = objects["ServiceMonitor/a-coordinator"]["spec"]
        service = objects["Service/a-metrics"]
        self.assertEqual(monitor["selector"]["matchLabels"], service["metadata"]["labels"])
        self.assertEqual(monitor["endpoints"][0]["port"], service["spec"]["ports"][0]["name"])


if __name__ == "__main__":
    need_debian("openssl")
    need_conda(
        "kubernetes", "kubernetes-server=1.34", "kubernetes-client=1.34", "etcd", "kubernetes-helm"
    )
    harness.main()

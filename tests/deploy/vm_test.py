"""Runs survive under a VM's systemd and Docker, and an alert passes through Alertmanager."""

import http.server
import json
import platform
import shutil
import threading

import vm_guest
import vm_inputs
from support import (
    DEPLOY,
    Case,
    harness,
    need_debian,
    need_micromamba,
    read_yaml,
    sh,
    skip_file,
    write_yaml,
)

STATE = "/var/lib/diloco-coordinator/state"
UNITS = "diloco-coordinator diloco-worker@0"
CTL = f"dilococtl --credentials {STATE}/operator"
COMPOSE = "env -C /srv/deploy/compose docker compose --progress=quiet"
COMPOSE_CTL = "docker exec diloco-coordinator-1 dilococtl"


class Machine(Case):
    def test_runs_survive_under_systemd_and_compose(self) -> None:
        self.guest = vm_guest.Guest(self, vm_inputs.make_root(self.dir))
        self.check_cloud_init()
        self.add_worker()
        self.check_signals()
        self.check_upgrade()
        self.check_reset()
        self.check_end_under_systemd()
        self.check_removal()
        self.start_containers()
        self.check_containers_return()
        self.check_end_under_compose()

    def show(self, key: str) -> list[str]:
        """A property of the coordinator's unit, and that of the worker's."""
        return self.guest.run(f"systemctl show --value -p {key} {UNITS}").split()

    def assert_trains_after(self, script: str, expected: str = "0") -> None:
        """The script must start or restart the worker, which then continues the same run."""
        start = len(self.guest.journal())
        self.guest.run(script, expected)
        self.assert_trains_from(start, "joined run=", "inner step")

    def assert_trains_from(self, start: int, *events: str) -> None:
        """After the offset `start`, the journal must show the events and then a new round."""
        for event in events:
            start = self.guest.wait_for(event, start).end()
        closed = int(self.guest.wait_for(r"round (\d+) closed: 1 of 1", start)[1])
        self.assertGreater(closed, self.round)
        self.round = closed

    def finish(self, ctl: str) -> None:
        start = len(self.guest.journal())
        self.guest.run(f"{ctl} stop")
        self.guest.wait_for("done worker=", start)
        status = json.loads(self.guest.run(f"{ctl} status --json"))
        self.assertIn("FINISHED", status["phase"].upper())
        self.assertEqual(len(status["workers"]), 1)
        self.guest.run(f"{ctl} verify {STATE}")

    def check_cloud_init(self) -> None:
        self.assertEqual(self.guest.run("ls /sys/class/net"), "lo")
        self.guest.wait_for("Reached target cloud-init.target")
        result = json.loads(self.guest.run("cat /run/cloud-init/result.json"))["v1"]
        self.assertEqual(result["errors"], [])
        self.assertEqual(self.guest.run("systemctl is-active diloco-coordinator"), "active")
        self.assertEqual(self.guest.run(f"stat -c %a {STATE}/.."), "700")

    def add_worker(self) -> None:
        """The machine has no /srv/diloco, like one that gets its data from the coordinator."""
        self.round = -1
        self.assert_trains_after(f"""
            dpkg -i /srv/packages/diloco-worker_*.deb
            token=$({CTL} invite site-a --reusable 720h)
            printf 'DILOCO_%s\\n' JOIN_TOKEN=$token DEVICE=cpu SHARD=/srv/data/train-0.bin |
                install -D -m 600 /dev/stdin /etc/diloco/worker.env
            systemctl enable --now diloco-worker@0
        """)

    def check_signals(self) -> None:
        self.assert_trains_after(f"systemctl kill --kill-whom=main -s KILL {UNITS}")
        processes = self.show("MainPID")
        # Both daemons ignore SIGHUP.
        self.guest.run(f"systemctl kill --kill-whom=main -s HUP {UNITS}")
        self.assert_trains_from(len(self.guest.journal()), "inner step")
        self.assertEqual(self.show("MainPID"), processes)
        self.assertEqual(self.show("NRestarts"), ["1"] * 2)

    def check_upgrade(self) -> None:
        processes = self.show("MainPID")
        self.guest.run("dpkg -i /srv/upgrade/*.deb")
        self.assertEqual(self.show("MainPID"), processes)
        for process in processes:
            self.assertIn("(deleted)", self.guest.run(f"readlink /proc/{process}/exe"))
        self.assert_trains_after(f"systemctl restart {UNITS}")

    def check_reset(self) -> None:
        self.assert_trains_after(*vm_guest.HARD_RESET)
        self.assertIn("bbr", self.guest.run("sysctl net.ipv4.tcp_allowed_congestion_control"))

    def check_end_under_systemd(self) -> None:
        self.finish(CTL)
        self.wait(lambda: self.show("SubState") == ["running", "dead"], "the worker's end")
        self.assertEqual(self.show("Result"), ["success"] * 2)

    def check_removal(self) -> None:
        self.guest.run("dpkg --purge diloco-worker diloco-coordinator")
        self.assertEqual(self.show("ActiveState"), ["inactive"] * 2)
        self.assertEqual(self.guest.run("find /etc/systemd -name 'diloco*'"), "")
        self.guest.run(f"test -d {STATE}")

    def start_containers(self) -> None:
        """Prometheus and Grafana stay out, because their images are in a registry."""
        self.round = -1
        self.assert_trains_after(f"""
            touch /etc/cloud/cloud-init.disabled  # This shortens the next boot.
            systemctl add-wants --no-reload multi-user.target docker.service
            printf '%s\\n' DILOCO_DATA=/srv/data GRAFANA_PASSWORD=test > /srv/deploy/compose/.env
            sync
            {COMPOSE} up -d --wait coordinator
            token=$({COMPOSE} exec -T coordinator dilococtl invite local)
            DILOCO_JOIN_TOKEN=$token {COMPOSE} up -d worker-cpu
        """)

    def check_containers_return(self) -> None:
        self.assert_trains_after("""
            for service in coordinator worker-cpu; do
                hold=$(docker inspect -f '{{.State.Pid}}' diloco-$service-1)
                kill -KILL $(pgrep -P $hold)
            done
        """)
        self.assert_trains_after(*vm_guest.HARD_RESET)

    def check_end_under_compose(self) -> None:
        self.finish(COMPOSE_CTL)
        self.guest.wait_for("diloco-worker ended with code 0 and stays down")
        self.guest.run(f"{COMPOSE} stop coordinator worker-cpu")
        codes = self.guest.run("docker inspect -f '{{.State.ExitCode}}' $(docker ps -aq)")
        self.assertEqual(codes.split(), ["0", "0"])


class Alerts(Case):
    def start_webhook(self) -> tuple[str, list[dict]]:
        """Returns a URL, and the list that collects the alerts which are posted there."""
        alerts = []

        class Receiver(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                alerts.extend(json.loads(body)["alerts"])
                self.send_response_only(200)
                self.end_headers()

        server = self.enterContext(http.server.HTTPServer(("127.0.0.1", 0), Receiver))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}", alerts

    def start_monitoring(self, webhook: str) -> None:
        routes = {
            "route": {"receiver": "test", "group_by": ["alertname"], "group_wait": "0s"},
            "receivers": [{"name": "test", "webhook_configs": [{"url": webhook}]}],
        }
        self.start(
            *("alertmanager", "prometheus-alertmanager", f"--storage.path={self.dir}/alerts"),
            f"--config.file={write_yaml(self.dir / 'alertmanager.yml', routes)}",
            *("--web.listen-address=127.0.0.1:9093", "--cluster.listen-address="),
        )
        config = shutil.copytree(DEPLOY / "prometheus", self.dir / "rules") / "prometheus.yml"
        alerting = {"alertmanagers": [{"static_configs": [{"targets": ["127.0.0.1:9093"]}]}]}
        write_yaml(config, read_yaml(config) | {"alerting": alerting})
        prometheus = self.start(
            *("prometheus", "prometheus", f"--config.file={config}"),
            *(f"--storage.tsdb.path={self.dir}/series", "--web.listen-address=127.0.0.1:9090"),
        )
        self.wait(lambda: "Server is ready" in prometheus.log(), "Prometheus")

    def test_an_early_stop_reaches_a_webhook(self) -> None:
        self.go_offline()
        webhook, alerts = self.start_webhook()
        self.start_monitoring(webhook)
        run = self.dir / "run.yaml"
        run.write_text(vm_inputs.cloud_config()["write_files"][0]["content"])
        ctl = [harness.CTL, "--credentials", self.dir / "state/operator"]
        self.start_coordinator([harness.COORDINATOR, "--config", run], ctl)
        query = "http://127.0.0.1:9090/api/v1/query?query=diloco_coordinator_phase"
        self.wait(lambda: json.loads(harness.get(query)[1])["data"]["result"], "a scrape")

        sh(*ctl, "stop")
        self.wait(lambda: alerts, "an alert")
        (alert,) = alerts
        self.assertEqual(alert["labels"]["alertname"], "DilocoRunStoppedEarly")
        self.assertEqual(alert["status"], "firing")
        notes = alert["annotations"]
        self.assertIn("127.0.0.1:7601 was stopped at 0%", notes["summary"])
        self.assertEqual(notes["runbook_url"], "docs/runbook.md#dilocorunstoppedearly")


if __name__ == "__main__":
    if platform.machine() != "x86_64":
        skip_file("the guest is an x86-64 machine that installs this host's packages")
    need_debian(*vm_guest.TOOLS, "buildah", "prometheus", "prometheus-alertmanager")
    need_micromamba()
    harness.main()

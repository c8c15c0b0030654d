"""The files in deploy/prometheus and deploy/grafana, checked without a run."""

import json
import sys
import tempfile
import unittest
from pathlib import Path

import harness
import yaml

ROOT = Path(harness.ROOT)
GRAFANA = ROOT / "deploy/grafana"
RULE_TESTS = ROOT / "tests/e2e/alerts_test.yml"


def load(path):
    return yaml.safe_load(path.read_text())


ALERTS = load(ROOT / "deploy/prometheus/alerts.yml")["groups"][0]["rules"]


class MonitoringFiles(unittest.TestCase):
    def succeeds(self, *command):
        done = harness.run(command)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_promtool_accepts_the_configuration_and_rules(self):
        self.succeeds("promtool", "check", "config", ROOT / "deploy/prometheus/prometheus.yml")

    def test_each_alert_fires_and_stays_quiet(self):
        self.succeeds("promtool", "test", "rules", RULE_TESTS)
        tested = {
            (case["alertname"], bool(case["exp_alerts"]))
            for test in load(RULE_TESTS)["tests"]
            for case in test["alert_rule_test"]
        }
        self.assertEqual(tested, {(a["alert"], fires) for a in ALERTS for fires in (True, False)})

    def test_each_alert_links_to_its_runbook_entry(self):
        lines = (ROOT / "docs/runbook.md").read_text().splitlines()
        for alert in ALERTS:
            self.assertIn(f"### {alert['alert']}", lines)
            self.assertRegex(
                alert["annotations"]["runbook_url"], f"/runbook.md#{alert['alert'].lower()}$"
            )

    def test_dashboards_match_their_generator(self):
        with tempfile.TemporaryDirectory() as out:
            self.succeeds(sys.executable, GRAFANA / "generate.py", "--out", out)
            fresh, kept = (
                {path.name: path.read_text() for path in folder.iterdir()}
                for folder in (Path(out), GRAFANA / "dashboards")
            )
        self.assertTrue(fresh == kept, "run deploy/grafana/generate.py")

    def test_dashboards_show_their_links(self):
        for path in (GRAFANA / "dashboards").iterdir():
            (link,) = json.loads(path.read_text())["links"]
            self.assertNotIn("placement", link, path)

    def test_grafana_reads_the_prometheus_of_compose_or_of_the_guide(self):
        services = load(GRAFANA / "compose.yml")["services"]
        url = services["grafana"]["environment"]["PROMETHEUS_URL"]
        flag = url.replace("http://", "--web.listen-address=")
        self.assertIn(flag, services["prometheus"]["command"])
        self.assertIn(flag, (ROOT / "docs/quickstart.md").read_text())

    def test_compose_mounts_the_dashboards_where_grafana_looks(self):
        mounts = {}
        for service in load(GRAFANA / "compose.yml")["services"].values():
            for source, target, *_ in (volume.split(":") for volume in service["volumes"]):
                if source.startswith("."):
                    self.assertTrue((GRAFANA / source).is_dir(), source)
                    mounts[target] = source
        (provider,) = load(GRAFANA / "provisioning/dashboards/diloco.yml")["providers"]
        self.assertEqual(mounts[provider["options"]["path"]], "./dashboards")


if __name__ == "__main__":
    harness.main()

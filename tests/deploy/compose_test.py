"""Docker Compose accepts the compose file, and its parts fit together. No container starts."""

import json
from pathlib import Path

from support import DEPLOY, Case, harness, need_conda, sh


class Compose(Case):
    def test_every_service_finds_its_files(self):
        text = sh(
            *("env", f"DILOCO_DATA={self.dir}", "GRAFANA_PASSWORD=test", "docker-compose"),
            *("-f", DEPLOY / "compose/compose.yml", "--profile=*", "config", "--format=json"),
        )
        services = json.loads(text)["services"]
        self.assertEqual(
            set(services), {"coordinator", "worker-cpu", "worker-cuda", "prometheus", "grafana"}
        )
        for service in services.values():
            self.assertEqual(service["network_mode"], "host")  # They meet on loopback.
            for volume in service["volumes"]:
                self.assertTrue(volume["type"] != "bind" or Path(volume["source"]).exists(), volume)
            if build := service.get("build"):
                dockerfile = Path(build["context"], build["dockerfile"]).resolve()
                self.assertIn(f" AS {build['target']}\n", dockerfile.read_text())


if __name__ == "__main__":
    need_conda("compose", "docker-compose")
    harness.main()

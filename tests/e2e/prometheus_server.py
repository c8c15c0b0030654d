"""A real Prometheus that scrapes one coordinator with the files of deploy/prometheus."""

import json
import shutil
import urllib.parse
from pathlib import Path
from typing import Any

import harness


class Prometheus:
    """The server ends with the cluster. A later one in the same directory keeps its samples."""

    def __init__(self, cluster: harness.Cluster, target: str, interval: str) -> None:
        folder = Path(cluster.path("prometheus"))
        shutil.copytree(Path(harness.ROOT, "deploy/prometheus"), folder, dirs_exist_ok=True)
        config = folder / "prometheus.yml"
        text = config.read_text()
        config.write_text(text.replace("127.0.0.1:7601", target).replace("15s", interval))
        self.address = f"127.0.0.1:{harness.free_port()}"
        self.process = cluster.start_program(
            [
                "prometheus",
                f"--config.file={config}",
                f"--storage.tsdb.path={folder}/data",
                f"--web.listen-address={self.address}",
            ],
            "prometheus",
        )
        cluster.wait_log(self.process, "Server is ready")

    def query(self, query: str) -> list[dict[str, Any]]:
        """Returns the series of an instant query."""
        url = f"http://{self.address}/api/v1/query?query={urllib.parse.quote(query)}"
        code, text = harness.get(url)
        assert code == 200, text
        return list(json.loads(text)["data"]["result"])

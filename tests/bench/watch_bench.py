"""What watching a run costs with 256 workers and a history of 10,000 rounds.

The coordinator and the browser are real. The workers are bench_watch_fleet, and the history is
synthetic. A round is nothing but the coordinator's work on 256 small updates, so no training time
hides a delay. Exits with 1 if a limit is exceeded.
"""

import json
import random
import statistics
import subprocess
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "e2e"))
import harness  # noqa: E402
from browser import Browser  # noqa: E402

WORKERS = 256
ROUNDS = 10_000
PAIRS = 30

# Records the time from navigation until the frame with all the data has been drawn.
DRAW_TIMER = f"""(function check() {{
  const full = document.querySelector('#loss canvas')
    && document.querySelectorAll('#workers tbody tr').length === {WORKERS};
  requestAnimationFrame(full ? () => {{ window.drawnAt = performance.now(); }} : check);
}})();"""


def seed_history(path):
    saved = json.loads(path.read_text())
    noise = random.Random(1)
    now = time.time()
    for n in range(1, ROUNDS + 1):
        loss = 2.4 + 8 / n**0.35
        figures = [round(x * noise.gauss(1, 0.01), 6) for x in (60, 2e5, loss, loss, loss / 3)]
        saved["history"]["points"].append(
            [n, 0, n, n * 12_000_000, round(now - 60 * (ROUNDS - n), 3), *figures]
        )
    saved["history"]["version"] = ROUNDS
    for level in saved["timeline"]:
        level["start"] = now - 60 * ROUNDS
        level["rows"] = {
            f"worker-{i}": "".join(noise.choices(["uccba", "wbbba", "qcgba"], k=120))
            for i in range(WORKERS)
        }
    path.write_text(json.dumps(saved))


def draw_seconds(page, url):
    page.driver.get(url)
    drawn_at = page.cluster.wait(lambda: page.evaluate("window.drawnAt"), "the page", pause=0.5)
    page.driver.get("about:blank")
    return drawn_at / 1000


def fetch_seconds(url):
    begin = time.perf_counter()
    assert harness.get(url)[0] == 200
    return time.perf_counter() - begin


def round_seconds(fleet):
    print(file=fleet.stdin, flush=True)
    return float(fleet.stdout.readline())


def watched_round_seconds(fleet, url, scrapes):
    """A round during which Prometheus scrapes and somebody opens the page."""

    def watch():
        scrapes.append(fetch_seconds(url + "metrics"))
        for path in ("", "api/status", "api/history", "api/timeline/0"):
            fetch_seconds(url + path)

    watcher = threading.Thread(target=watch)
    watcher.start()
    seconds = round_seconds(fleet)
    watcher.join()
    return seconds


def report(name, values, limit=float("inf")):
    median = statistics.median(values)
    verdict = f", over the limit of {limit}" if median > limit else ""
    print(f"{name}: median {median:.3f} ({min(values):.3f} to {max(values):.3f}){verdict}")
    return median <= limit


def measure(cluster, fleet, url):
    cluster.wait(
        lambda: harness.get(url + "metrics")[1].count("mfu_ratio{") == WORKERS, "workers", pause=1
    )
    page = Browser(cluster)
    page.driver.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": DRAW_TIMER})
    draws = [draw_seconds(page, url) for _ in range(7)]
    page.driver.quit()
    round_seconds(fleet)  # Opens the bulk connections.
    scrapes, alone, watched = [], [], []
    for pair in range(PAIRS):
        for watching in (True, False) if pair % 2 else (False, True):
            if watching:
                watched.append(watched_round_seconds(fleet, url, scrapes))
            else:
                alone.append(round_seconds(fleet))
    series = sum(line[0] != "#" for line in harness.get(url + "metrics")[1].splitlines())
    points = len(json.loads(harness.get(url + "api/history")[1])["points"])
    assert points > ROUNDS
    print(f"{WORKERS} workers, {series} series, {points} points")
    ratios = [a / b for a, b in zip(watched, alone, strict=True)]
    return all(
        [
            report("scrape, s", scrapes, 0.1),
            report("page load and draw, s", draws, 1),
            report("round alone, s", alone),
            report("round watched / alone", ratios, 1.05),
        ]
    )


def main():
    address = f"127.0.0.1:{harness.free_port()}"
    settings = {
        "listen": {"metrics": address},
        "state": {"image_every": 7},
        "screen": {"replay": False},
    }
    with harness.Cluster(workers=WORKERS, rounds=ROUNDS, change=settings) as cluster:
        cluster.start_coordinator().terminate()
        seed_history(Path(cluster.path("state", "history.json")))
        cluster.start_coordinator()
        command = [
            Path(harness.BIN, "bench_watch_fleet"),
            f"127.0.0.1:{cluster.port}",
            str(WORKERS),
            cluster.path("update"),
        ]
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as fleet:
            return 0 if measure(cluster, fleet, f"http://{address}/") else 1


if __name__ == "__main__":
    sys.exit(main())
